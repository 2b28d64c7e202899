/** The ways to settle failed invocations. Each shows what it will do, and asks first. Start at [`repairTree`]. */
import { type Action, act, actOnAll, getInvocations, refreshInvocations, restart } from "../data/invocations";
import { startChange } from "../data/jobs";
import { type Answer, type Plan, type Question, loadPlan, previewRestart, treesOf } from "../data/plans";
import { messages } from "../i18n";
import { invalidate } from "../lib/resource";
import { Link } from "../lib/router";
import { Note } from "./basics";
import { confirm, toast, toastError } from "./dialog";
import { askBefore, askIfUnwanted } from "./invocation-actions";
import { type Decisions, PlanView, needsDecision } from "./plan";
import { answerEffects, answerLabel, questionText, totalOf } from "./question-texts";
import { Facts, type OnAbandoned } from "./questions";
import { StepPreview } from "./step-preview";

interface Named {
    id: string;
    target: string;
}

/** Continues a tree of calls from its failed steps, or offers the choices at its doubt. */
export async function repairTree({ id, target }: Named, signal: AbortSignal, accept?: string) {
    const [service] = target.split("/");
    const plan = await loadPlan("repair", { name: id, service, accept }, signal);
    if (plan.ids.length === 0) return explainEmpty(plan);
    const answer = await askBefore("repair", target, { details: <PlanView plan={plan} {...decisions} /> });
    if (!answer) return;
    const { started, failed } = await actOnAll([id], "repair", answer.deployment, { accept });
    for (const next of started) announceNew(next, id, "repair");
    for (const { error, isSpared } of failed) toast(error, isSpared ? "green" : "red");
    refreshInvocations();
}

/** Says why a plan selects nothing, with the choices that remain. */
export async function explainEmpty(plan: Plan, onAbandoned?: OnAbandoned) {
    const { plans, jobs } = messages.value;
    const hasDoubt = needsDecision(plan);
    await confirm({
        title: hasDoubt ? plans.doubt : plans.nothing,
        text: hasDoubt ? plans.decide : jobs.noneMatches,
        details: <PlanView plan={plan} {...decisions} onAbandoned={onAbandoned} />,
        action: null,
    });
}

/** Each asks for confirmation, and that dialog replaces the plan. */
export const decisions: Decisions = {
    onAccept: (left) => repairTree(left, new AbortController().signal, left.accept?.join(",")).catch(toastError),
    onAnswer: (question, answer) => give(question, answer).catch(toastError),
};

/** Applies an answer to all trees of its question. */
async function give(question: Question, answer: Answer) {
    const { plans } = messages.value;
    const { kind, id, shape } = answer;
    if (!shape) return repairTree(await named(id), new AbortController().signal);
    const ids = treesOf(question);
    const repeated = kind === "continue" ? 0 : totalOf(answer.repeated) * ids.length;
    const details = (
        <>
            <div class="plan question">
                <Facts question={question} />
            </div>
            {repeated > 0 && <Note tone="amber">{plans.twice(repeated)}</Note>}
        </>
    );
    const action = answerLabel(question, answer);
    if (!(await confirm({ title: questionText(question), text: answerEffects(question, answer), details, action })))
        return;
    const operation: Action = kind === "continue" ? "repair" : kind === "dismiss" ? "dismiss" : "restart";
    const decision = { answer, accept: kind === "continue" ? question.accept.join(",") : undefined };
    if (ids.length > 1) {
        await startChange(ids, operation, "latest", decision);
    } else {
        // The page of an invocation shows no progress.
        const { started, succeeded, failed } = await actOnAll(ids, operation, "latest", decision);
        for (const next of started) announceNew(next, id, kind === "continue" ? "repair" : "restart");
        if (succeeded > started.length) toast(messages.value.invocation.done.dismiss);
        for (const { error, isSpared } of failed) toast(error, isSpared ? "green" : "red");
        refreshInvocations();
    }
    refreshCounts();
}

export function refreshCounts() {
    for (const key of ["invocations:", "incidents", "counts"]) invalidate(key);
}

async function named(id: string) {
    const [invocation] = await getInvocations([id]);
    if (!invocation) throw new Error(messages.value.invocation.unknown);
    return invocation;
}

/** Restarts an invocation with its journal up to and including the entry `from`. */
export async function restartFrom(id: string, from: number, question: Record<"title" | "text" | "action", string>) {
    const preview = await previewRestart(id, from, new AbortController().signal);
    if (!(await confirm({ ...question, details: <StepPreview {...preview} keepsRandom={from > 0} /> }))) return;
    const decision = await askIfUnwanted(id);
    if (!decision) return;
    announceNew(await restart(id, from, decision), id, "restart");
    refreshInvocations();
}

export async function dismiss({ id, target }: Named) {
    if (!(await askBefore("dismiss", target))) return;
    await act(id, "dismiss", "keep");
    toast(messages.value.invocation.done.dismiss);
    refreshInvocations();
}

/** Tells that a new invocation started, with a link to it. */
function announceNew(id: string, original: string, action: "restart" | "repair") {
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
