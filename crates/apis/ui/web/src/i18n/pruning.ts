/** Texts about what needs a deployment, and about the removal of those that nothing needs. */
import type { KeptDeployments } from "../../../api";

const counted = (count: number, noun: string) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;

export const enPruning = {
    neededBy: "Needed by",
    stillNeeded: (needs: string) => `The current deployment lacks a handler, so this one is needed by: ${needs}`,
    nothing: "nothing",
    traffic: "new invocations",
    started: (count: number) => counted(count, "unfinished invocation"),
    waiting: (count: number) => counted(count, "waiting invocation"),
    schedules: (names: string[]) => (names.length === 1 ? `schedule ${names[0]}` : counted(names.length, "schedule")),
    subscriptions: (count: number) => counted(count, "subscription"),
    prune: "Prune",
    title: (count: number) => (count === 0 ? "No deployment to remove" : `Remove ${counted(count, "deployment")}?`),
    kept: ({ needed, standby, latest }: KeptDeployments) =>
        `Only deployments that nothing needs are removed, and their endpoints are not stopped. These stay: ${needed} in use, ${standby} on standby, and ${latest} more among the latest three of a service.`,
    failures: (count: number, isComplete: boolean) =>
        `Their retained failures (${count}${isComplete ? "" : " or more"}) stay, but can restart only on another deployment.`,
    lostHandlers: (names: string) =>
        `No other deployment has these handlers, so calls and restarts of them will fail: ${names}`,
    more: (count: number) => `and ${counted(count, "older deployment")}`,
    removed: (count: number, planned: number) => `${count} of ${counted(planned, "deployment")} removed`,
};

export const zhPruning: typeof enPruning = {
    neededBy: "依赖方",
    stillNeeded: (needs) => `当前部署缺少某个处理器，因此以下各项仍需要此部署：${needs}`,
    nothing: "无",
    traffic: "新调用",
    started: (count) => `${count} 个未完成的调用`,
    waiting: (count) => `${count} 个等待中的调用`,
    schedules: (names) => (names.length === 1 ? `定时任务 ${names[0]}` : `${names.length} 个定时任务`),
    subscriptions: (count) => `${count} 个订阅`,
    prune: "清理",
    title: (count) => (count === 0 ? "没有可移除的部署" : `移除 ${count} 个部署？`),
    kept: ({ needed, standby, latest }) =>
        `只移除不再需要的部署，不会停止其端点。将保留：${needed} 个使用中，${standby} 个待命，另有 ${latest} 个属于某个服务的最近三个部署。`,
    failures: (count, isComplete) =>
        `这些部署上失败的调用（${isComplete ? "" : "至少 "}${count} 个）仍会保留，但只能在其他部署上重新运行。`,
    lostHandlers: (names) => `其他部署都没有以下处理器，调用或重新运行它们将会失败：${names}`,
    more: (count) => `以及 ${count} 个更早的部署`,
    removed: (count, planned) => `已移除 ${planned} 个部署中的 ${count} 个`,
};
