/** Actions on the selected invocations, with what failed and why. */
import { useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { Dialog, toast, toastError } from "../../components/dialog";
import { actionIcons, askBefore, isDangerous } from "../../components/invocation-actions";
import { AffectedScopes } from "../../components/plan";
import { NewRandomNote } from "../../components/step-preview";
import {
    type Action,
    type BatchResult,
    type Summary,
    actOnAll,
    actionsFor,
    getSuccessorsOfFailures,
} from "../../data/invocations";
import { reactionOfCaller } from "../../data/plans";
import { useServices } from "../../data/services";
import { mayChange } from "../../data/session";
import { messages } from "../../i18n";
import { Link } from "../../lib/router";

const order: Action[] = ["resume", "pause", "cancel", "kill-as-failure", "kill", "restart", "purge"];

interface SelectionBarProps {
    selected: Summary[];
    onClear: () => void;
    /** Selects what is not loaded yet, too. */
    onSelectAll?: () => Promise<void>;
    onChange: () => void;
    onRefusal: (failed: BatchResult["failed"]) => void;
}

export function SelectionBar({ selected, onClear, onSelectAll, onChange, onRefusal }: SelectionBarProps) {
    const t = messages.value;
    const { data: services = [] } = useServices();
    /** What is in progress. */
    const [busy, setBusy] = useState<Action | "select" | null>(null);
    const perform = async (action: Action, rows: Summary[]) => {
        const failed = rows.filter((row) => row.completion_result === "failure");
        const details = (
            <>
                <AffectedScopes scopes={new Set(rows.flatMap(({ scope }) => scope ?? []))} />
                {action === "restart" && <NewRandomNote retries={failed.length > 0} />}
            </>
        );
        const answer = await askBefore(action, t.invocations.shown(rows.length), { details });
        if (!answer) return;
        setBusy(action);
        try {
            const all = rows.map(({ id }) => id);
            // Only the page of an invocation offers to restart it in spite of these doubts.
            const successors = action === "restart" ? await getSuccessorsOfFailures(all) : [];
            const doubts = new Map(successors.map(({ id, restarted_as: next }) => [id, t.plans.restartedAs(next)]));
            for (const { id } of action === "restart" ? failed : []) {
                const reaction = await reactionOfCaller(id);
                if (reaction) doubts.set(id, t.plans.callerHasReacted(reaction.facts));
            }
            const result = await actOnAll(
                all.filter((id) => !doubts.has(id)),
                action,
                answer.deployment,
            );
            for (const [id, error] of doubts) result.failed.push({ invocation_id: id, error });
            toast(t.invocations.done(result.succeeded), result.succeeded === 0 ? "red" : "green");
            onRefusal(result.failed);
            onClear();
            onChange();
        } catch (error) {
            toastError(error);
        }
        setBusy(null);
    };
    const selectAll = async () => {
        setBusy("select");
        await onSelectAll?.().catch(toastError);
        setBusy(null);
    };
    // A workflow runs once for each key.
    const workflows = new Set(services.filter(({ ty }) => ty === "Workflow").map(({ name }) => name));
    const isOnce = ({ target }: Summary) => workflows.has(target.slice(0, target.indexOf("/")));
    const accepting = (action: Action) =>
        selected.filter(
            (row) =>
                mayChange(row) && actionsFor(row.status).includes(action) && !(action === "restart" && isOnce(row)),
        );
    const actions = order.map((action) => ({ action, rows: accepting(action) })).filter(({ rows }) => rows.length > 0);
    if (selected.length === 0) return null;
    return (
        <div class="selection" role="toolbar" aria-label={t.invocations.selected(selected.length)}>
            <strong>{t.invocations.selected(selected.length)}</strong>
            {onSelectAll && (
                <Button look="quiet small" busy={busy === "select"} onClick={selectAll}>
                    {t.invocations.selectOlder}
                </Button>
            )}
            {actions.map(({ action, rows }) => (
                <Button
                    key={action}
                    icon={actionIcons[action]}
                    look={`small ${isDangerous(action) ? "danger" : ""}`}
                    busy={busy === action}
                    disabled={busy !== null}
                    onClick={() => perform(action, rows)}
                >
                    {t.invocation.actions[action]}
                    {rows.length < selected.length && <span class="muted">{rows.length}</span>}
                </Button>
            ))}
            <span class="push" />
            <Button look="quiet small" icon="close" label={t.invocations.clearSelection} onClick={onClear} />
        </div>
    );
}

/** Why some invocations could not be changed. Not part of the table, which disappears with its last row. */
export function Refusals({ failed, onClose }: { failed: BatchResult["failed"]; onClose: () => void }) {
    const t = messages.value;
    if (failed.length === 0) return null;
    return (
        <Dialog
            title={t.invocations.failedTitle(failed.length)}
            onClose={onClose}
            onSubmit={onClose}
            footer={
                <Button type="submit" autofocus>
                    {t.common.close}
                </Button>
            }
        >
            <ul class="failed-list">
                {failed.map(({ invocation_id: id, error, isSpared }) => (
                    <li key={id}>
                        <Link class="link mono" to={["invocations", id]}>
                            {isSpared ? id : `…${id.slice(-8)}`}
                        </Link>{" "}
                        {error}
                    </li>
                ))}
            </ul>
        </Dialog>
    );
}
