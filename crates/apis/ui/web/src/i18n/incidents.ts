/** Texts about groups of stuck and failed invocations. */
import { enRepair, zhRepair } from "./releases";

const n = (count: number) => count.toLocaleString("en");
const groups = (count: number) => `${n(count)} more ${count === 1 ? "group" : "groups"}`;

export const enIncidents = {
    none: "No stuck or failed invocations",
    noneFound: "None of the counted invocations is stuck or failed",
    incomplete: "Some invocations are not counted.",
    paused: (count: number) => `${n(count)} paused`,
    retrying: (count: number) => `${n(count)} retrying`,
    failed: (count: number) => `${n(count)} failed`,
    stranded: (count: number) => `${n(count)} on a withdrawn release`,
    waiting: (count: number) => `${n(count)} waiting`,
    rolledBack: "Their deployment was rolled back, and they will continue on its code",
    view: { attention: "View stuck", failed: "View failed", active: "View in flight" },
    since: "began",
    sameCause: (handler: string) => `Same cause as ${handler}`,
    nobodyIsTold: "Nobody is told of new incidents. To have a handler called, run",
    isTold: "New incidents are reported to",
    handlerFails: "It fails",
    example: "For example:",
    pausedByHand: "Paused on request",
    furtherCauses: "Further causes",
    showMore: (count: number) => `Show ${groups(count)}`,
    leftOut: (count: number) => `Not listed: ${groups(count)}`,
    of: (invocations: string, handler: string) => `${invocations} of ${handler}`,
    advice: {
        release: "Remove the cause first. If the code is at fault, register a fix or roll back.",
        "raise-timeout": enRepair.advice["raise-timeout"],
        "raise-keep-alive": enRepair.advice["raise-keep-alive"],
        "start-service": "Check that the deployment runs.",
        "start-runner": "They continue when a runner connects. The page of the deployment lists its runners.",
        "resume-on-latest": "Their deployment is no longer current.",
        move: "This command checks their journals and moves them to the current deployment:",
    },
    moveText: (address: string) =>
        `They continue on ${address} if that code takes their earlier steps. The others stay where they are.`,
};

export const zhIncidents: typeof enIncidents = {
    none: "没有卡住或失败的调用",
    noneFound: "已统计的调用中没有卡住或失败的",
    incomplete: "部分调用未被统计。",
    paused: (count) => `${n(count)} 个已暂停`,
    retrying: (count) => `${n(count)} 个重试中`,
    failed: (count) => `${n(count)} 个失败`,
    stranded: (count) => `${n(count)} 个滞留`,
    waiting: (count) => `${n(count)} 个等待中`,
    rolledBack: "它们所在的部署已回滚，但它们仍会继续运行该部署的代码",
    view: { attention: "查看卡住的调用", failed: "查看失败的调用", active: "查看进行中的调用" },
    sameCause: (handler) => `与 ${handler} 的原因相同`,
    nobodyIsTold: "新故障不会通知任何人。如需调用一个处理器来通知，请运行",
    isTold: "新故障会报告给",
    handlerFails: "它正在失败",
    since: "始于",
    example: "例如：",
    pausedByHand: "被手动暂停",
    furtherCauses: "其他原因",
    showMore: (count) => `显示其余 ${n(count)} 组`,
    leftOut: (count) => `另有 ${n(count)} 组未列出`,
    of: (invocations, handler) => `${handler} 的 ${invocations}`,
    advice: {
        release: "请先排除原因。如果是代码的问题，请注册修复版本或回滚。",
        "raise-timeout": zhRepair.advice["raise-timeout"],
        "raise-keep-alive": zhRepair.advice["raise-keep-alive"],
        "start-service": "请确认该部署正在运行。",
        "start-runner": "运行器连接后，这些调用会自动继续。部署页面列出了它的运行器。",
        "resume-on-latest": "它们所在的部署已不是当前部署。",
        move: "此命令会检查它们的执行记录，并将它们迁移到当前部署：",
    },
    moveText: (address) => `如果新代码执行的先前步骤一致，这些调用将在 ${address} 上继续，其余调用保持不变。`,
};
