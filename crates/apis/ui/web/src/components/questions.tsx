/** What a plan leaves to a person: one question for each shape of failure, and the calls that nobody waits for. */
import type { Answer, LeftOut, Question } from "../data/plans";
import { messages } from "../i18n";
import { formatNumber } from "../lib/format";
import { Link } from "../lib/router";
import { shorten } from "../lib/text";
import { Badge, Button } from "./basics";
import { answerEffects, answerLabel, questionText, storyText } from "./question-texts";

const maxQuestions = 10;
const maxAbandoned = 5;

export type OnAnswer = (question: Question, answer: Answer) => void;

/** No button is highlighted, because a journal cannot tell which answer is right. */
export function Questions({ questions, onAnswer }: { questions: Question[]; onAnswer: OnAnswer }) {
    const t = messages.value.questions;
    const sorted = questions.toSorted((a, b) => b.trees.length - a.trees.length);
    const others = sorted.slice(maxQuestions);
    const otherTrees = others.reduce((sum, { trees }) => sum + trees.length, 0);
    return (
        <section class="plan" aria-label={t.title}>
            {sorted.slice(0, maxQuestions).map((question) => (
                <div key={question.shape} class="question" role="group" aria-label={questionText(question)}>
                    <Facts question={question} />
                    <div class="row wrap">
                        {question.choices.length > 0 && <strong>{questionText(question)}</strong>}
                        <Link class="link" to={["invocations", question.example]}>
                            {t.seeOne}
                        </Link>
                    </div>
                    {question.choices.map((answer) => (
                        <div key={`${answer.kind} ${answer.shape ?? answer.id}`} class="choice">
                            <Button look="small" onClick={() => onAnswer(question, answer)}>
                                {answerLabel(question, answer)}
                            </Button>
                            <small class="muted">{answerEffects(question, answer)}</small>
                        </div>
                    ))}
                    {question.undone.length > 1 && <small class="muted">{t.ifPartlyUndone}</small>}
                    {question.repeated.length > 0 && <small class="muted">{t.ifNotTwice}</small>}
                </div>
            ))}
            {others.length > 0 && <p class="muted">{t.moreShapes(otherTrees, others.length)}</p>}
        </section>
    );
}

/** What has happened in the trees of a question. */
export function Facts({ question }: { question: Question }) {
    const t = messages.value.questions;
    const { trees, handler, stories, facts } = question;
    return (
        <>
            <h3>{t.trees(trees.length, handler)}</h3>
            {stories.map((story, at) => (
                <p key={at}>{storyText(story, question)}</p>
            ))}
            {facts.map((fact) => (
                <small key={fact} class="muted">
                    {trees.length > 1 && t.example} {fact}
                </small>
            ))}
        </>
    );
}

export type OnAbandoned = (calls: LeftOut[], action: "resume" | "cancel") => void;

export function Abandoned({ calls, onDecide }: { calls: LeftOut[]; onDecide: OnAbandoned }) {
    const { questions: t, plans } = messages.value;
    return (
        <section class="plan question" aria-label={t.abandoned}>
            <h3>
                {t.abandoned} <Badge tone="amber">{formatNumber(calls.length)}</Badge>
            </h3>
            <p>{t.abandonedText}</p>
            {calls.slice(0, maxAbandoned).map(({ id, target, message }) => (
                <div key={id} class="left-out">
                    <Link class="link" to={["invocations", id]} title={id}>
                        {shorten(target)}
                    </Link>
                    <small class="muted">{message}</small>
                </div>
            ))}
            {calls.length > maxAbandoned && <p class="muted">{plans.more(calls.length - maxAbandoned)}</p>}
            <div class="row wrap">
                <strong>{t.isWanted}</strong>
                <Button look="small" onClick={() => onDecide(calls, "resume")}>
                    {t.yes(t.resume)}
                </Button>
                <Button look="small" onClick={() => onDecide(calls, "cancel")}>
                    {t.no(t.cancel)}
                </Button>
            </div>
        </section>
    );
}
