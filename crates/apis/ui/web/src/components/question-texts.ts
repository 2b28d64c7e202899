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

export function questionText({ undone, retried }: Question): string {
    const t = messages.value.questions;
    return [...about(undone, t.isUndone), ...about(retried, t.shouldRun)][0] ?? t.isWanted;
}

export function storyText({ handler, before, after }: Story, question: Question): string {
    const t = messages.value.questions;
    const clauses = ({ finished, failed, open }: Story["before"], verb: (steps: string) => string) => [
        ...about(finished, verb),
        ...about(failed, t.failed),
        ...about(open, t.open),
    ];
    const text = t.story(clauses(before, t.finished), clauses(after, t.ran));
    return handler === question.handler ? text : t.within(handler, text);
}

export function answerLabel({ undone }: Question, answer: Answer): string {
    const { questions: t, plans } = messages.value;
    const asksIfUndone = undone.length > 0;
    const ifNothingIsUndone = asksIfUndone ? t.no : t.yes;
    const names = (steps: StepCount[]) => JSON.stringify(steps.map(({ name }) => name));
    switch (answer.kind) {
        case "continue":
            return ifNothingIsUndone(t.continue);
        case "from-step":
            return ifNothingIsUndone(t.fromStep(answer.step ?? 0, answer.callee));
        case "start-over": {
            const action = t.startOver(answer.callee);
            if (!asksIfUndone) return t.yesBut(action);
            return names(answer.undone) === names(undone) ? t.yes(action) : t.only(list(answer.undone), action);
        }
        case "dismiss":
            return asksIfUndone ? t.notWanted : t.no(t.dismiss);
        default:
            return plans.choices.repair;
    }
}

/** What an answer does to each tree. */
export function answerEffects({ retried }: Question, answer: Answer): string {
    const { questions: t, plans } = messages.value;
    const { kind, kept, repeated, step = 0 } = answer;
    if (kind === "dismiss") return t.dismisses;
    if (!answer.shape) return plans.choiceTexts.repair;
    const repeats = kind === "continue" ? t.canRepeat : t.repeats;
    const sentences = about(kept, t.keeps);
    if (kind === "continue")
        sentences.push(...about(retried, t.retries), ...about(answer.kept_failures, t.onlyFinishes));
    sentences.push(repeated.length > 0 ? repeats(totalOf(repeated), list(repeated)) : t.repeatsNothing);
    sentences.push(kind === "continue" || step > 1 ? t.sameKeys : t.newKeys);
    if (answer.keeps_state) sentences.push(t.keepsState);
    if (answer.callee) sentences.push(t.callersContinue);
    return sentences.join(" ");
}
