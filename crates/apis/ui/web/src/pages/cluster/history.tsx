/** Leader changes, failed nodes and problems, the newest first. */
import { useState } from "preact/hooks";
import { Button, Time, type Tone } from "../../components/basics";
import { Icon, type IconName } from "../../components/icon";
import { Loaded } from "../../components/loaded";
import type { Member } from "../../data/cluster";
import { type Happening, toHappenings, useHistory } from "../../data/history";
import { describeProblem } from "../../data/problems";
import { messages } from "../../i18n";
import { formatDuration } from "../../lib/format";

const shownAtFirst = 12;

export function History({ members }: { members: Member[] }) {
    const t = messages.value.operate;
    const history = useHistory();
    const [isWhole, setWhole] = useState(false);
    return (
        <section class="card history" aria-label={t.history}>
            <header>
                <h2>{t.history}</h2>
            </header>
            <Loaded resource={history} placeholder={<div class="calm">{messages.value.common.loading}</div>}>
                {(events) => {
                    const all = toHappenings(events);
                    const shown = isWhole ? all : all.slice(0, shownAtFirst);
                    return (
                        <>
                            {all.length === 0 && (
                                <div class="calm">
                                    <Icon name="check" />
                                    {t.historyNone}
                                </div>
                            )}
                            <ol>
                                {shown.map((happening) => (
                                    <Entry
                                        key={`${happening.at} ${happening.kind} ${happening.node}`}
                                        happening={happening}
                                        members={members}
                                    />
                                ))}
                            </ol>
                            {all.length > shown.length && (
                                <Button look="quiet small" onClick={() => setWhole(true)}>
                                    {t.showAll(all.length)}
                                </Button>
                            )}
                        </>
                    );
                }}
            </Loaded>
        </section>
    );
}

const looks: Record<Happening["kind"], { icon: IconName; tone: Tone }> = {
    "leader-changed": { icon: "restart", tone: "grey" },
    "node-failed": { icon: "warning", tone: "red" },
    "node-returned": { icon: "check", tone: "green" },
    problem: { icon: "warning", tone: "amber" },
    "problem-resolved": { icon: "check", tone: "green" },
};

function Entry({ happening, members }: { happening: Happening; members: Member[] }) {
    const t = messages.value.operate;
    const { icon, tone } = looks[happening.kind];
    const { recovery, partitions } = happening;
    return (
        <li>
            <span class={`mark ${tone}`}>
                <Icon name={icon} size={12} />
            </span>
            <div>
                {textOf(happening, members)}
                {recovery !== null && (
                    <div class="muted">{t.recovered(partitions.length, formatDuration(recovery))}</div>
                )}
            </div>
            <span class="muted">
                <Time at={happening.at} short />
            </span>
        </li>
    );
}

function textOf({ kind, node, from, partitions, problem }: Happening, members: Member[]): string {
    const t = messages.value.operate;
    const nameOf = (id: string | null) => members.find((member) => member.node === id)?.name ?? id ?? "";
    switch (kind) {
        case "leader-changed":
            return from && from !== node
                ? t.moved(partitions, nameOf(node), nameOf(from))
                : t.elected(partitions, nameOf(node));
        case "node-failed":
            return t.failed(nameOf(node));
        case "node-returned":
            return t.returned(nameOf(node));
        case "problem":
            return describeProblem(problem, members).title;
        case "problem-resolved":
            return t.resolved(describeProblem(problem, members).title);
    }
}
