/** The actions that the server offers for an invocation: the most likely one as a button, the others in a menu. */
import { useEffect, useMemo, useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { askToCancel, interrupt } from "../../components/cancellation";
import { confirm, toast, toastError, useAttempt } from "../../components/dialog";
import type { IconName } from "../../components/icon";
import { actionIcons, askBefore, isDangerous } from "../../components/invocation-actions";
import { Menu, type MenuItem } from "../../components/menu";
import { dismiss, repairTree, restartFrom } from "../../components/recovery";
import {
    type Action,
    type Invocation,
    act,
    actOnAll,
    getExport,
    refreshInvocations,
    shownStatus,
} from "../../data/invocations";
import { mayChange } from "../../data/session";
import { type Chain, type Repair, type Link as WaitingLink, offers, wake } from "../../data/waiting";
import { messages } from "../../i18n";
import { dropped } from "../../lib/preferences";
import { Link, navigate, to } from "../../lib/router";
import { download } from "../../values/transfer";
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
    "kill-as-failure",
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
    const link = mayChange(invocation) ? chain?.links[0] : undefined;
    const { perform, busy, dialog } = useRepair(link);
    // A workflow restarts only from a step that the user or a repair has chosen.
    const isWorkflow = invocation.target_service_ty === "workflow";
    const offered = order.filter((action) => link && offers(link, action) && !(isWorkflow && action === "restart"));
    const hasFailed = shownStatus(invocation) === "failed";
    const likely = chain?.advice === "resume-on-latest" && chain.links.length === 1 ? chain.advice : offered[0];
    const restart = invocation.restarted_as;
    const needsRepair = hasFailed && link && !restart;
    const first = hasFailed || restart ? undefined : likely;
    const items: MenuItem[] = offered
        .filter((action) => action !== first)
        .map((action) => ({
            label: labelOf(action, link),
            icon: icons[action],
            danger: isDangerous(action),
            onSelect: () => perform(action),
        }));
    if (link?.cancelled && offered.includes("cancel")) {
        const onSelect = () => interrupt(link).then(refreshInvocations, toastError);
        items.push({ label: t.cancellation.interrupt, icon: icons.cancel, danger: true, onSelect });
    }
    return (
        <div class="row wrap">
            {restart && (
                <Link class="button" to={["invocations", restart]}>
                    {t.everyday.openRestart}
                </Link>
            )}
            {needsRepair && <RepairTree invocation={invocation} />}
            {needsRepair && link?.failure && <Dismiss invocation={invocation} />}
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
function RepairTree({ invocation }: { invocation: Invocation }) {
    const [busy, attempt] = useAttempt();
    const leaving = useMemo(() => new AbortController(), [invocation.id]);
    useEffect(() => () => leaving.abort(), [leaving]);
    const repair = () =>
        repairTree(invocation, leaving.signal).catch((error) => {
            if (!leaving.signal.aborted) throw error;
        });
    return (
        <Button look="primary" icon={actionIcons.repair} busy={busy} onClick={() => attempt(repair)}>
            {messages.value.invocation.actions.repair}
        </Button>
    );
}

function Dismiss({ invocation }: { invocation: Invocation }) {
    const t = messages.value.invocation;
    const [busy, attempt] = useAttempt();
    return (
        <Button icon={actionIcons.dismiss} busy={busy} onClick={() => attempt(() => dismiss(invocation))}>
            {t.actions.dismiss}
        </Button>
    );
}

/** One action on any invocation of a chain. */
export function RepairButton({ link, action }: { link: WaitingLink; action: Repair }) {
    const { perform, busy, dialog } = useRepair(link);
    if (!mayChange(link)) return null;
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
        if (action === "restart") return attempt(() => startOver(link));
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

function startOver({ id, target }: WaitingLink) {
    const t = messages.value.invocation;
    const action = t.actions.restart;
    return restartFrom(id, 0, { title: t.ask(action, target), text: t.explain.restart, action });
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

async function askForAction(
    action: Exclude<Action, "repair" | "restart">,
    { id, target, waits_for: cause }: WaitingLink,
) {
    const change = await (action === "cancel"
        ? askToCancel({ id, target }).catch(toastError)
        : askToAct(action, id, target));
    if (!change) return null;
    return async () => {
        if (!(await change())) return;
        if ((action === "cancel" || action === "kill") && beforeStart.includes(cause))
            dropped.value = [{ id, target, action }, ...dropped.value].slice(0, maxDropped);
        toast(messages.value.invocation.done[action]);
        if (action === "purge") navigate(to(["invocations"]));
    };
}

async function askToAct(action: Exclude<Action, "repair" | "restart">, id: string, target: string) {
    if (!(await askBefore(action, target, { offersLatest: false }))) return null;
    return () => act(id, action, "keep").then(() => true);
}

async function exportJournal(id: string) {
    try {
        download(await getExport(id), `${id}.json`, "application/json");
    } catch (error) {
        toastError(error);
    }
}
