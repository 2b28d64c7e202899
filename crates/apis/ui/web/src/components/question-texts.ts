/** Puts a question of a repair and its answers into the user's language. Start at [`questionText`]. */
import type { Answer, Question, StepCount } from "../data/plans";
import { messages } from "../i18n";
import { shorten } from "../lib/text";

type Story = Question["stories"][number];

const maxNames = 8;

export const totalOf = (steps: StepCount[]): number => steps.reduce((sum, { count }) => sum + count, 0);

function list(steps: StepCount[]): string {
    const t = messages.value.questions;
    const items = steps.slice(0, maxNames).map(({ name, count }) => t.step(shorten(name), count));
    if (steps.length > maxNames) items.push(t.moreSteps(totalOf(steps.slice(maxNames))));
    return t.list(items);
}

/** The text for a list of steps, or none if it is empty. */
const about = (steps: StepCount[], text: (steps: string) => string): string[] =>
    steps.length > 0 ? [text(list(steps))] : [];

/** Whether an answer starts over where only some of the steps are undone about which the question asks. */
const isPartial = (question: Question, { kind, undone }: Answer): boolean =>
    kind === "start-over" && JSON.stringify(undone) !== JSON.stringify(question.undone);

const hasPartialAnswers = (question: Question): boolean =>
    question.choices.some((answer) => isPartial(question, answer));

/** Whether an answer relies on an undone step taking effect again. Otherwise a refunded order is delivered unpaid. */
const asksForEffect = ({ undone, choices }: Question): boolean =>
    undone.length > 0 && choices.some(({ kind }) => kind === "start-over");

export function questionText(question: Question): string {
    const t = messages.value.questions;
    const isUndone = (steps: string) => {
        const first = hasPartialAnswers(question) ? t.isAnyUndone(steps) : t.isUndone(steps);
        return asksForEffect(question)
            ? t.andTakesEffect(first, question.undone.length > 1 ? t.thoseSteps : steps)
            : first;
    };
    return (
        [
            ...about(question.undone, isUndone),
            ...about(question.repeated, t.canRunTwice),
            ...about(question.retried, t.shouldRun),
        ][0] ?? t.isWanted
    );
}

export function storyText({ handler, before, after }: Story, question: Question): string {
    const t = messages.value.questions;
    const clauses = ({ finished, failed, open, expired = [] }: Story["before"], verb: (steps: string) => string) => [
        ...about(finished, verb),
        ...about(failed, t.failed),
        ...about(open, t.open),
        ...about(expired, t.expired),
    ];
    const text = t.story(clauses(before, t.finished), clauses(after, t.ran));
    return handler === question.handler ? text : t.within(handler, text);
}

export const answerLabel = (question: Question, answer: Answer): string =>
    [
        decisionOf(question, answer),
        ...about(answer.reaction, messages.value.questions.where),
        ...about(answer.keyed_calls, messages.value.questions.withNewKey),
    ].join("");

function decisionOf(question: Question, answer: Answer): string {
    const { questions: t, plans } = messages.value;
    const asksIfUndone = question.undone.length > 0;
    const ifNothingIsUndone = asksIfUndone ? t.no : t.yes;
    switch (answer.kind) {
        case "continue":
            return ifNothingIsUndone(t.continue);
        case "from-step":
            return ifNothingIsUndone(t.fromStep(answer.step ?? 0, answer.callee));
        case "start-over": {
            const action = t.startOver(answer.callee);
            if (question.repeated.length > 0) return t.yes(action);
            if (!asksIfUndone) return t.yesBut(action + about(answer.repeated, t.andRepeat).join(""));
            if (isPartial(question, answer)) return t.only(list(answer.undone), action);
            return hasPartialAnswers(question) ? t.yesAll(action) : t.yesBoth(action);
        }
        case "dismiss":
            if (asksForEffect(question)) return t.noEffect;
            return asksIfUndone || question.repeated.length > 0 ? t.notWanted : t.no(t.dismiss);
        default:
            return plans.tryAgain;
    }
}

/** What an answer does to each tree. */
export function answerEffects({ retried }: Question, answer: Answer): string {
    const { questions: t, plans } = messages.value;
    const { kind, kept, repeated, attempted = [], step = 0 } = answer;
    if (kind === "dismiss") return t.dismisses;
    if (!answer.shape) return plans.tryAgainText;
    const repeats = kind === "continue" ? t.canRepeat : t.repeats;
    const sentences = about(kept, t.keeps);
    if (kind === "continue")
        sentences.push(...about(retried, t.retries), ...about(answer.kept_failures, t.onlyFinishes));
    sentences.push(repeated.length > 0 ? repeats(totalOf(repeated), list(repeated)) : t.repeatsNothing);
    sentences.push(...about(attempted, t.mayHaveTakenEffect));
    if (kind === "continue" || step > 1) sentences.push(t.sameKeys);
    else if (repeated.length + attempted.length > 0) sentences.push(t.newKeys);
    sentences.push(...about(answer.keyed_calls, t.sameCallKey));
    if (answer.keeps_state) sentences.push(t.keepsState);
    if (answer.callee) sentences.push(t.callersContinue);
    return sentences.join(" ");
}
