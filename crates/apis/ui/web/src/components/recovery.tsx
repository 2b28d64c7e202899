/** The ways to settle one failed invocation. Each shows what it will do, and asks first. Start at [`repairTree`]. */
import { act, actOnAll, getInvocations, refreshInvocations, restart } from "../data/invocations";
import { type Choice, type LeftOut, type Plan, loadPlan, previewRestart } from "../data/plans";
import { messages } from "../i18n";
import { invalidate } from "../lib/resource";
import { Link } from "../lib/router";
import { confirm, toast, toastError } from "./dialog";
import { askBefore, askIfSuperseded } from "./invocation-actions";
import { PlanView, needsDecision } from "./plan";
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
    const answer = await askBefore("repair", target, { details: <PlanView plan={plan} onChoose={choose} /> });
    if (!answer) return;
    const { started, failed } = await actOnAll([id], "repair", answer.deployment, { accept });
    for (const next of started) announceNew(next, id, "repair");
    for (const { error, isSpared } of failed) toast(error, isSpared ? "green" : "red");
    refreshInvocations();
}

/** Says why a plan selects nothing, with the choices that remain. */
export async function explainEmpty(plan: Plan) {
    const { plans, jobs } = messages.value;
    const hasDoubt = needsDecision(plan);
    await confirm({
        title: hasDoubt ? plans.doubt : plans.nothing,
        text: hasDoubt ? plans.decide : jobs.noneMatches,
        details: <PlanView plan={plan} onChoose={choose} />,
        action: null,
    });
}

/** Follows a choice of a plan. Its question replaces that of the plan. */
export function choose(choice: Choice, left: LeftOut) {
    follow(choice, left).catch(toastError);
}

async function follow({ kind, id, step }: Choice, left: LeftOut) {
    const { plans, invocation: t } = messages.value;
    // A choice can be about another member of the tree.
    const [invocation] = await getInvocations([id]);
    if (!invocation) throw new Error(t.unknown);
    const { signal } = new AbortController();
    if (kind === "dismiss") return dismiss(invocation);
    if (kind === "repair") return repairTree(invocation, signal);
    if (kind === "continue") return repairTree(invocation, signal, left.accept?.join(","));
    const action = kind === "start-over" ? plans.choices[kind] : t.actions.restart;
    const texts = [plans.choiceTexts[kind]];
    if (invocation.target_service_key) texts.push(plans.keepsState);
    if (invocation.invoked_by_id) texts.push(plans.repairCaller);
    const from = kind === "from-step" && step ? step - 1 : 0;
    await restartFrom(id, from, { title: t.ask(action, invocation.target), text: texts.join(" "), action });
}

/** Restarts an invocation with its journal up to and including the entry `from`. */
export async function restartFrom(id: string, from: number, question: Record<"title" | "text" | "action", string>) {
    const preview = await previewRestart(id, from, new AbortController().signal);
    if (!(await confirm({ ...question, details: <StepPreview {...preview} keepsRandom={from > 0} /> }))) return;
    const decision = await askIfSuperseded(id);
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
