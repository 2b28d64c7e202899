/**
 * The waterfall of steps.
 *
 * Bars share one time scale, in which long waits are folded. Steps of called invocations open below
 * their call. Only visible rows are drawn.
 */
import type { ComponentChildren } from "preact";
import { useCallback, useEffect, useMemo, useRef, useState } from "preact/hooks";
import { Badge, Button, Empty } from "../../components/basics";
import { Checkbox } from "../../components/fields";
import { Icon, type IconName } from "../../components/icon";
import { Loaded } from "../../components/loaded";
import { moveFocus } from "../../components/menu";
import { VirtualList } from "../../components/virtual-list";
import { type Invocation, type Status, isFinal, useInvocation } from "../../data/invocations";
import { type Journal, type Step, calleeOf, useJournal } from "../../data/journal";
import { messages } from "../../i18n";
import { now } from "../../lib/clock";
import { formatDuration, formatShare, formatTime } from "../../lib/format";
import { isNarrow } from "../../lib/preferences";
import type { Resource } from "../../lib/resource";
import { query, setQuery } from "../../lib/router";
import { type Span, type TimeScale, ticks, timeScale } from "../../lib/time-scale";
import { criticalPath, longestStep } from "./critical-path";
import { FailoverList, FailoverMarks, useFailovers } from "./failovers";
import { type Callees, type Recorded, type Row, type StepRow, busyTimes, spanOf, toRows } from "./rows";
import { StepDetails } from "./step-details";
import { kindOf } from "./step-kind";

/** Calls that were opened, so that the way back shows them again. */
const openedBefore = new Map<string, ReadonlyMap<string, string>>();

interface TimelineProps {
    invocation: Invocation;
    journal: Resource<Journal>;
    /** The IDs of those for which it waits. */
    awakeables: string[];
    /** Changes when a workflow restarts, after which its calls may have other callees. */
    run: string;
}

export function Timeline({ invocation, journal, awakeables, run }: TimelineProps) {
    const t = messages.value.invocation;
    const [fold, setFold] = useState(true);
    const [marksPath, setMarksPath] = useState(true);
    const failoversWithin = useFailovers(invocation);
    const { opened, toggle, openAll, closeAll } = useOpenedCalls(run);
    const goToEnd = useEnd(journal);
    const [callees, setCallees] = useState<Callees>(new Map());
    const { data } = journal;
    const rows = useMemo(() => {
        const shown = new Map([...opened.keys()].map((key) => [key, callees.get(key)]));
        return data ? toRows({ invocation, journal: data, awakeables }, shown) : [];
    }, [invocation, data, opened, callees, awakeables.join()]);
    if (!data) {
        return (
            <Loaded resource={journal} placeholder={<section class="card loading-block" aria-busy="true" />}>
                {() => null}
            </Loaded>
        );
    }

    const [only] = rows;
    if (
        rows.length === 1 &&
        only?.kind === "step" &&
        only.step.kind === "Input" &&
        unstarted.includes(invocation.status)
    )
        return <Unstarted />;

    const time = isFinal(invocation) ? 0 : now.value;
    const whole = spanOf(invocation, rows, time);
    const scale = timeScale(whole, busyTimes(rows, whole.to), fold);
    const failovers = failoversWithin(whole);
    const path = isFinal(invocation) && !data.more ? criticalPath(rows, whole.to) : null;
    const closed = rows.filter(isStep).filter(({ key, step }) => step.kind === "Call" && !opened.has(key));
    // If every step is on the path, there is nothing to tell apart.
    const hasOthers = path !== null && rows.some((row) => isTimed(row) && !path.has(row.key));
    return (
        <section class="card timeline" aria-label={t.timeline}>
            <header>
                <h2>{t.timeline}</h2>
                <span class="muted">{t.steps(rows.filter(isRecorded).length)}</span>
                {path && <Longest rows={rows} path={path} span={whole} />}
                <span class="push" />
                {closed.length > 1 && (
                    <Button look="quiet small" icon="call" onClick={() => openAll(closed)}>
                        {t.openCalls}
                    </Button>
                )}
                {closed.length === 0 && opened.size > 1 && (
                    <Button look="quiet small" icon="call" onClick={closeAll}>
                        {t.closeCalls}
                    </Button>
                )}
                {hasOthers && (
                    <Checkbox label={messages.value.operate.critical} checked={marksPath} onChange={setMarksPath} />
                )}
                {(!fold || scale.segments.some((segment) => segment.folded)) && (
                    <Checkbox label={t.fold} checked={fold} onChange={setFold} />
                )}
            </header>
            <FailoverList failovers={failovers} />
            {[...opened].map(([key, id]) => (
                <CalleeLoader
                    key={key}
                    id={id}
                    publish={(loaded) => setCallees((callees) => new Map(callees).set(key, loaded))}
                />
            ))}
            {rows.length === 0 ? (
                <Empty
                    icon="clock"
                    title={isFinal(invocation) ? t.noJournal : t.notStarted}
                    text={isFinal(invocation) ? t.noJournalText : t.notStartedText}
                />
            ) : (
                <Waterfall
                    rows={rows}
                    scale={scale}
                    origin={whole.from}
                    path={hasOthers && marksPath ? path : null}
                    marks={<FailoverMarks failovers={failovers} scale={scale} />}
                    opened={opened}
                    onToggle={toggle}
                    onEnd={data.more ? journal.reload : undefined}
                />
            )}
            {data.more && (
                <div class="calm">
                    <Button look="small" onClick={journal.reload} disabled={journal.loading}>
                        {t.more}
                    </Button>
                    <Button look="small" onClick={goToEnd} disabled={journal.loading}>
                        {t.toEnd} <kbd>End</kbd>
                    </Button>
                </div>
            )}
        </section>
    );
}

const unstarted: Status[] = ["scheduled", "pending", "ready"];

/** The page shows the input above, so a timeline with only that step would add nothing. */
function Unstarted() {
    const t = messages.value.invocation;
    return (
        <section class="card" aria-label={t.timeline}>
            <Empty icon="clock" title={t.notStarted} text={t.notStartedText} />
        </section>
    );
}

/** Reads a long journal to its end and scrolls there, on request or when the user presses End. */
function useEnd({ data, reload }: Resource<Journal>): () => void {
    const [isWanted, setWanted] = useState(false);
    const more = data?.more ?? false;
    useEffect(() => {
        if (!isWanted) return;
        if (more) return reload();
        setWanted(false);
        scrollTo({ top: document.documentElement.scrollHeight });
    }, [isWanted, data]);
    useEffect(() => {
        if (!more) return;
        const onKeyDown = ({ key, target }: KeyboardEvent) => {
            if (key === "End" && !(target as HTMLElement).closest("input, textarea, dialog")) setWanted(true);
        };
        addEventListener("keydown", onKeyDown);
        return () => removeEventListener("keydown", onKeyDown);
    }, [more]);
    return () => setWanted(true);
}

/** Whether a row is a step of the invocation itself, in its journal. */
const isRecorded = (row: Row) => row.kind === "step" && row.depth === 0 && row.step.index >= 0;

const isStep = (row: Row): row is StepRow => row.kind === "step";

const isTimed = (row: Row) => row.kind === "step" && row.step.end !== row.step.begin;

/** Below this share, no step explains how long the invocation took. */
const minLongestShare = 0.3;

/** Names the step that took most of the time. */
function Longest({ rows, path, span }: { rows: Row[]; path: ReadonlySet<string>; span: Span }) {
    const longest = longestStep(rows, path);
    if (!longest) return null;
    const { step } = longest;
    const share = ((step.end ?? step.begin) - step.begin) / (span.to - span.from);
    if (share < minLongestShare) return null;
    return (
        <span class="muted truncate longest">
            {messages.value.operate.criticalText(step.name || kindOf(step), formatShare(share))}
        </span>
    );
}

/** Each opened call asks for an invocation and its journal. */
const maxOpenedTogether = 30;

/** Ids of the called invocations whose steps are shown, by the key of their row. */
function useOpenedCalls(id: string) {
    const [opened, setOpened] = useState<ReadonlyMap<string, string>>(openedBefore.get(id) ?? new Map());
    const keep = (next: ReadonlyMap<string, string>) => {
        openedBefore.set(id, next);
        setOpened(next);
    };
    const openAll = async (rows: StepRow[]) => {
        const callees = await Promise.all(
            rows.slice(0, maxOpenedTogether).map(async ({ key, owner, step }) => ({
                key,
                callee: await calleeOf(owner.id, step),
            })),
        );
        const found = callees.flatMap(({ key, callee }) => (callee ? [[key, callee] as const] : []));
        keep(new Map([...opened, ...found]));
    };
    const toggle = async (row: StepRow) => {
        if (!opened.has(row.key)) return openAll([row]);
        keep(new Map([...opened].filter(([key]) => key !== row.key)));
    };
    return { opened, toggle, openAll, closeAll: () => keep(new Map()) };
}

/** Loads a called invocation and keeps it up to date. Draws nothing. */
function CalleeLoader({ id, publish }: { id: string; publish: (loaded: Recorded | null | undefined) => void }) {
    const { data: invocation } = useInvocation(id);
    const journal = useJournal(id);
    const size = invocation?.journal_size;
    useEffect(() => {
        if (journal.data) journal.reload();
    }, [size, invocation?.status, invocation?.completed_at]);
    useEffect(() => {
        if (invocation === null) publish(null);
        else if (invocation && journal.data) publish({ invocation, journal: journal.data });
    }, [invocation, journal.data]);
    return null;
}

interface WaterfallProps {
    rows: Row[];
    scale: TimeScale;
    origin: number;
    /** Keys of the steps to highlight. Null highlights none. */
    path: ReadonlySet<string> | null;
    /** Drawn behind the bars. */
    marks: ComponentChildren;
    opened: ReadonlyMap<string, string>;
    onToggle: (row: StepRow) => void;
    onEnd?: () => void;
}

function Waterfall({ rows, scale, origin, path, marks, opened, onToggle, onEnd }: WaterfallProps) {
    const root = useRef<HTMLDivElement>(null);
    const selected = query.value.get("step");
    const isSelected = (row: Row) => row.kind === "step" && selected !== null && keyOfStep(row) === selected;
    const isTall = useCallback(isSelected, [selected]);
    const narrow = isNarrow.value;
    const select = (row: StepRow) => setQuery({ step: isSelected(row) ? null : keyOfStep(row) });
    return (
        <div
            ref={root}
            class="waterfall"
            onKeyDown={(event) => {
                if ((event.target as HTMLElement).matches(".select")) moveFocus(event, root.current, ".select");
            }}
        >
            <Axis scale={scale} origin={origin} distance={narrow ? 0.28 : 0.11} marks={marks} />
            <VirtualList
                items={rows}
                keyOf={(row) => row.key}
                height={narrow ? 48 : 36}
                isTall={isTall}
                onEnd={onEnd}
                render={(row) =>
                    row.kind === "step" ? (
                        <div key={row.key}>
                            <StepLine
                                row={row}
                                scale={scale}
                                isSelected={isSelected(row)}
                                isCritical={path && isTimed(row) ? path.has(row.key) : null}
                                isOpen={opened.has(row.key)}
                                onSelect={() => select(row)}
                                onToggle={() => onToggle(row)}
                            />
                            {isSelected(row) && <StepDetails owner={row.owner} step={row.step} failing={row.failing} />}
                        </div>
                    ) : (
                        <div key={row.key} class="step muted" style={{ "--depth": row.depth }}>
                            <span class="name">
                                {row.kind === "gone"
                                    ? messages.value.invocation.calleeGone
                                    : messages.value.invocation.calleeLoading}
                            </span>
                        </div>
                    )
                }
            />
        </div>
    );
}

/** Steps of called invocations need the id of their invocation. */
const keyOfStep = ({ depth, owner, step }: StepRow) => (depth === 0 ? String(step.index) : `${owner.id}:${step.index}`);

interface AxisProps {
    scale: TimeScale;
    origin: number;
    distance: number;
    marks: ComponentChildren;
}

/** Times since the start, and where waiting time is folded. */
function Axis({ scale, origin, distance, marks: behind }: AxisProps) {
    const marks = ticks(scale, origin, distance);
    const folds = scale.segments.filter((segment) => segment.folded);
    return (
        <>
            <div class="axis" aria-hidden="true">
                <div>
                    {marks.map(({ time, position, isRelative }) => (
                        <span
                            key={position}
                            class={position > 0.9 ? "last" : ""}
                            style={{ left: `${position * 100}%` }}
                        >
                            {isRelative && "+"}
                            {formatDuration(time)}
                        </span>
                    ))}
                    {folds.map(({ from, to, start, end }) => (
                        <span key={from} class="fold" style={{ left: `${((start + end) / 2) * 100}%` }}>
                            {formatDuration(to - from)}
                        </span>
                    ))}
                </div>
            </div>
            <div class="grid-lines" aria-hidden="true">
                {behind}
                {marks.map(({ position }) => (
                    <i key={position} style={{ left: `${position * 100}%` }} />
                ))}
                {folds.map(({ from, start, end }) => (
                    <b key={from} style={{ left: `${start * 100}%`, width: `${(end - start) * 100}%` }} />
                ))}
            </div>
        </>
    );
}

const icons: Record<string, IconName> = {
    Input: "input",
    Output: "output",
    Run: "run",
    Sleep: "clock",
    Call: "call",
    OneWayCall: "call",
    AttachInvocation: "call",
    GetInvocationOutput: "call",
    Attempt: "warning",
};

export function iconOf(kind: string): IconName {
    return icons[kind] ?? (/State/.test(kind) ? "state" : "signal");
}

const waits = ["Sleep", "Awakeable", "GetPromise", "AttachInvocation", "GetInvocationOutput"];

interface StepLineProps {
    row: StepRow;
    scale: TimeScale;
    isSelected: boolean;
    /** Whether it determined the total time. Null if that is not shown. */
    isCritical: boolean | null;
    isOpen: boolean;
    onSelect: () => void;
    onToggle: () => void;
}

function StepLine({ row, scale, isSelected, isCritical, isOpen, onSelect, onToggle }: StepLineProps) {
    const t = messages.value.invocation;
    const { step, depth } = row;
    const canOpen = step.callee !== null || step.calleeIndex !== null;
    const kind = kindOf(step);
    const pathClass = isCritical === null ? "" : isCritical ? "on-path" : "off-path";
    return (
        <div class={`step ${isSelected ? "selected" : ""} ${pathClass}`} style={{ "--depth": depth }}>
            <div class="name">
                {canOpen ? (
                    <button
                        type="button"
                        class="toggle"
                        aria-expanded={isOpen}
                        aria-label={isOpen ? t.collapse : t.expand}
                        title={isOpen ? t.collapse : t.expand}
                        onClick={onToggle}
                    >
                        <Icon name={isOpen ? "down" : "right"} size={12} />
                    </button>
                ) : (
                    <span class="toggle" />
                )}
                <button type="button" class="select" aria-expanded={isSelected} onClick={onSelect}>
                    <Icon name={iconOf(step.kind)} size={14} />
                    <span class="truncate">
                        {step.name ? <strong>{step.name}</strong> : <span>{kind}</span>}
                        {step.name && <span class="muted"> {kind}</span>}
                    </span>
                    {step.failed && <Badge tone="red">{messages.value.everyday.error}</Badge>}
                </button>
            </div>
            <div class="track">
                <Bar row={row} scale={scale} />
            </div>
            <div class="length">{lengthOf(step)}</div>
        </div>
    );
}

function Bar({ row: { step, failing, owner }, scale }: { row: StepRow; scale: TimeScale }) {
    const t = messages.value.invocation;
    const whole = scale.segments.at(-1)?.to ?? step.begin;
    const left = scale.position(step.begin);
    const width = scale.position(step.end ?? whole) - left;
    const isInstant = step.end === step.begin;
    const look =
        failing || step.kind === "Attempt"
            ? "failing"
            : step.failed
              ? "failed"
              : isInstant
                ? "instant"
                : waits.includes(step.kind)
                  ? "wait"
                  : step.kind === "Run"
                    ? "run"
                    : "call";
    const failedAt = step.failures[0]?.at;
    const time = formatTime(failedAt ?? step.begin);
    const isRetried = look !== "failing" && !isInstant && failedAt !== undefined;
    const retriedFrom = scale.position(failedAt ?? step.begin);
    return (
        <>
            <i
                class={`bar ${look} ${step.end === null ? "open" : ""}`}
                title={failing ? t.failingSince(time, String(owner.retry_count ?? step.failures.length)) : undefined}
                style={{ left: `${left * 100}%`, width: `${width * 100}%` }}
            />
            {isRetried && (
                <i
                    class="bar failing retried"
                    title={t.retriedSince(time)}
                    style={{ left: `${retriedFrom * 100}%`, width: `${(left + width - retriedFrom) * 100}%` }}
                />
            )}
        </>
    );
}

function lengthOf(step: Step): string {
    if (step.end === step.begin) return "";
    return formatDuration((step.end ?? now.value) - step.begin);
}
