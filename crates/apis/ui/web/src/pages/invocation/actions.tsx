/** The actions that the server offers for an invocation: the most likely one as a button, the others in a menu. */
import { useEffect, useMemo, useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { confirm, toast, toastError, useAttempt } from "../../components/dialog";
import type { IconName } from "../../components/icon";
import { actionIcons, askBefore, askIfSuperseded, isDangerous } from "../../components/invocation-actions";
import { Menu, type MenuItem } from "../../components/menu";
import { PlanView, explainEmpty } from "../../components/plan";
import {
    type Action,
    type Invocation,
    act,
    actOnAll,
    getExport,
    refreshInvocations,
    restart,
    shownStatus,
} from "../../data/invocations";
import { loadPlan } from "../../data/plans";
import { type Chain, type Repair, type Link as WaitingLink, wake } from "../../data/waiting";
import { messages } from "../../i18n";
import { download } from "../../lib/download";
import { dropped } from "../../lib/preferences";
import { invalidate } from "../../lib/resource";
import { Link, navigate, to } from "../../lib/router";
import { AwakeableDialog } from "./awakeable-dialog";

/** The most likely first. The explanation of a wait has the button that ends it. */
const order: Repair[] = [
    "resume",
    "resume-on-latest",
    "restart",
    "cancel",
    "wake",
    "complete-awakeable",
    "pause",
    "kill",
    "purge",
];

const icons: Record<Repair, IconName> = {
    ...actionIcons,
    "resume-on-latest": "play",
    wake: "clock",
    "complete-awakeable": "signal",
};

export function Actions({ invocation, chain }: { invocation: Invocation; chain: Chain | undefined }) {
    const t = messages.value;
    const [link] = chain?.links ?? [];
    const { perform, busy, dialog } = useRepair(link);
    // A workflow restarts only from a step that the user or a repair has chosen.
    const isWorkflow = invocation.target_service_ty === "workflow";
    const offered = order.filter((action) => link?.actions.includes(action) && !(isWorkflow && action === "restart"));
    const hasFailed = shownStatus(invocation) === "failed";
    const likely = chain?.advice === "resume-on-latest" && chain.links.length === 1 ? chain.advice : offered[0];
    const first = hasFailed ? undefined : likely;
    const items: MenuItem[] = offered
        .filter((action) => action !== first)
        .map((action) => ({
            label: labelOf(action, link),
            icon: icons[action],
            danger: isDangerous(action),
            onSelect: () => perform(action),
        }));
    return (
        <div class="row wrap">
            {hasFailed && <RepairTree invocation={invocation} />}
            {hasFailed && link?.failure && <Dismiss invocation={invocation} />}
            {first && (
                <Button icon={icons[first]} busy={busy} onClick={() => perform(first)}>
                    {labelOf(first, link)}
                </Button>
            )}
            {!!invocation.journal_size && (
                <Button icon="download" onClick={() => exportJournal(invocation.id)}>
                    {t.repair.export}
                </Button>
            )}
            {items.length > 0 && <Menu label={t.common.more} icon="more" items={items} />}
            {dialog}
        </div>
    );
}

/** Continues the tree of calls of a failed invocation from its failed steps. */
function RepairTree({ invocation: { id, target, target_service_name: service } }: { invocation: Invocation }) {
    const [busy, attempt] = useAttempt();
    const leaving = useMemo(() => new AbortController(), [id]);
    useEffect(() => () => leaving.abort(), [leaving]);
    const load = (accept?: string) =>
        loadPlan("repair", { name: id, service, accept }, leaving.signal).catch((error) => {
            if (!leaving.signal.aborted) throw error;
        });
    const repair = async () => {
        let plan = await load();
        if (!plan) return;
        const accept = [...plan.leftOut.values()][0]?.examples[0]?.accept?.join(",") || undefined;
        if (accept) {
            const t = messages.value.plans;
            const details = <PlanView plan={plan} />;
            if (!(await confirm({ title: t.doubt, text: t.decide, details, action: t.accept, danger: true }))) return;
            plan = await load(accept);
            if (!plan) return;
        }
        if (plan.ids.length === 0) return explainEmpty(plan);
        const answer = await askBefore("repair", target, { details: <PlanView plan={plan} /> });
        if (!answer) return;
        const { started, failed } = await actOnAll([id], "repair", answer.deployment, { accept });
        for (const next of started) announceNew(next, id, "repair");
        for (const { error, isSpared } of failed) toast(error, isSpared ? "green" : "red");
        refreshInvocations();
    };
    return (
        <Button look="primary" icon={actionIcons.repair} busy={busy} onClick={() => attempt(repair)}>
            {messages.value.invocation.actions.repair}
        </Button>
    );
}

function Dismiss({ invocation: { id, target } }: { invocation: Invocation }) {
    const t = messages.value.invocation;
    const [busy, attempt] = useAttempt();
    const dismiss = async () => {
        if (!(await askBefore("dismiss", target))) return;
        await act(id, "dismiss", "keep");
        toast(t.done.dismiss);
        refreshInvocations();
    };
    return (
        <Button icon={actionIcons.dismiss} busy={busy} onClick={() => attempt(dismiss)}>
            {t.actions.dismiss}
        </Button>
    );
}

/** One action on any invocation of a chain. */
export function RepairButton({ link, action }: { link: WaitingLink; action: Repair }) {
    const { perform, busy, dialog } = useRepair(link);
    return (
        <>
            <Button look="small" icon={icons[action]} busy={busy} onClick={() => perform(action)}>
                {labelOf(action, link)}
            </Button>
            {dialog}
        </>
    );
}

const wakeOf = (link: WaitingLink | undefined) => (link?.waits_for === "schedule" ? "start" : "wake");

function labelOf(action: Repair, link: WaitingLink | undefined): string {
    const { invocation, repair } = messages.value;
    return { ...invocation.actions, ...repair.actions }[action === "wake" ? wakeOf(link) : action];
}

function useRepair(link: WaitingLink | undefined) {
    const [busy, attempt] = useAttempt();
    // As it was when the dialog opened.
    const [completing, setCompleting] = useState<WaitingLink | null>(null);
    const perform = async (action: Repair) => {
        if (!link) return;
        if (action === "complete-awakeable") return setCompleting(link);
        const change = await (action === "wake" || action === "resume-on-latest"
            ? askForRepair(action, link)
            : askForAction(action, link));
        if (!change) return;
        await attempt(change);
        if (action !== "purge") refreshInvocations();
    };
    const dialog = completing && (
        <AwakeableDialog id={completing.id} awakeables={completing.awakeables} onClose={() => setCompleting(null)} />
    );
    return { perform, busy, dialog };
}

/** Resolves to the change if the user confirms it. */
async function askForRepair(action: "wake" | "resume-on-latest", link: WaitingLink) {
    const t = messages.value.repair;
    const name = action === "wake" ? wakeOf(link) : action;
    const title = `${t.actions[name]}: ${link.target}`;
    if (!(await confirm({ title, text: t.explain[name], action: t.actions[name] }))) return null;
    return async () => {
        if (action === "wake") {
            await wake(link.id);
        } else {
            const [refusal] = (await actOnAll([link.id], "resume", "latest", { check: true })).failed;
            if (refusal) throw new Error(refusal.error);
        }
        toast(t.done[name]);
    };
}

/** The server deletes an invocation that is cancelled or killed while it waits for one of these. */
const beforeStart = ["schedule", "key", "queue"];
const maxDropped = 20;

async function askForAction(action: Exclude<Action, "repair">, { id, target, waits_for: cause }: WaitingLink) {
    if (!(await askBefore(action, target, { offersLatest: false }))) return null;
    return async () => {
        if (action === "restart") {
            const decision = await askIfSuperseded(id);
            if (decision) announceNew(await restart(id, 0, decision), id);
            return;
        }
        await act(id, action, "keep");
        if ((action === "cancel" || action === "kill") && beforeStart.includes(cause))
            dropped.value = [{ id, target, action }, ...dropped.value].slice(0, maxDropped);
        toast(messages.value.invocation.done[action]);
        if (action === "purge") navigate(to(["invocations"]));
    };
}

async function exportJournal(id: string) {
    try {
        download(await getExport(id), `${id}.json`, "application/json");
    } catch (error) {
        toastError(error);
    }
}

/** Tells that a new invocation started, with a link to it. */
export function announceNew(id: string, original: string, action: "restart" | "repair" = "restart") {
    if (id === original) return toast(messages.value.plans.continued);
    invalidate("restarts");
    const t = messages.value.invocation;
    toast(
        <>
            {t.done[action]}.{" "}
            <Link class="link" to={["invocations", id]}>
                {t.openNew}
            </Link>
        </>,
    );
}
