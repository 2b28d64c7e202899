/** Rules for concurrency, and which scopes reach their limit. */
import { useState } from "preact/hooks";
import { Badge, Button, Empty } from "../../components/basics";
import { confirm, toast, toastError } from "../../components/dialog";
import { Loaded } from "../../components/loaded";
import { type Column, Table } from "../../components/table";
import {
    type Limits,
    type Rule,
    type Usage,
    deleteRule,
    isPaused,
    maxScopes,
    subjectOf,
    useLimits,
} from "../../data/limits";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { isNarrow } from "../../lib/preferences";
import { Link, prefix } from "../../lib/router";
import { RuleDialog } from "./rule-dialog";
import "./limits.css";

export function LimitsPage() {
    const t = messages.value.limits;
    const limits = useLimits();
    // `null` adds a rule.
    const [edited, setEdited] = useState<Rule | null | undefined>(undefined);
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.title}</h1>
                    <p class="muted">{t.text}</p>
                </div>
            </header>
            <Loaded resource={limits} placeholder={<Placeholder />}>
                {(data) => <Content limits={data} onEdit={setEdited} onChange={limits.reload} />}
            </Loaded>
            {edited !== undefined && (
                <RuleDialog rule={edited} onClose={() => setEdited(undefined)} onChange={limits.reload} />
            )}
        </>
    );
}

function Placeholder() {
    const t = messages.value.limits;
    return (
        <section class="card">
            <Table label={t.rules} columns={usageColumns()} rows={undefined} keyOf={({ scope }) => scope} />
        </section>
    );
}

interface ContentProps {
    limits: Limits;
    onEdit: (rule: Rule | null) => void;
    onChange: () => void;
}

function Content({ limits: { rules, usage }, onEdit, onChange }: ContentProps) {
    const t = messages.value.limits;
    const add = (
        <Button needs="operate" look="small" onClick={() => onEdit(null)}>
            {t.add}
        </Button>
    );
    if (rules.length === 0 && usage.length === 0) {
        const example = JSON.stringify([{ pattern: "*", limits: { concurrency: 10 } }]);
        return (
            <section class="card">
                <Empty
                    icon="filter"
                    isFiltered
                    title={t.none}
                    text={t.noneText}
                    command={`curl -X PUT ${location.origin}${prefix}/limits/rules -H 'content-type: application/json' -d '${example}'`}
                >
                    <Button needs="operate" look="primary" onClick={() => onEdit(null)}>
                        {t.add}
                    </Button>
                </Empty>
            </section>
        );
    }
    return (
        <div class="stack">
            <section class="card">
                <header>
                    <h2>{t.rules}</h2>
                    <span class="push" />
                    {add}
                </header>
                <Table
                    label={t.rules}
                    columns={ruleColumns(usage, onEdit, onChange)}
                    rows={rules}
                    keyOf={({ pattern }) => pattern}
                />
            </section>
            <section class="card">
                <header>
                    <h2>{t.use}</h2>
                    {usage.length === maxScopes && <span class="muted">{t.busiest(maxScopes)}</span>}
                </header>
                {usage.length > 0 ? (
                    <Table label={t.use} columns={usageColumns()} rows={usage} keyOf={nameOf} />
                ) : (
                    <div class="calm">{t.noUse}</div>
                )}
            </section>
        </div>
    );
}

const nameOf = ({ scope, l1, l2 }: Usage) => [scope, l1, l2].filter(Boolean).join("/");

/** How full a limit is. */
function Meter({ used, limit }: { used: number; limit: number | null | undefined }) {
    const t = messages.value.limits;
    if (!limit) return <>{formatNumber(used)}</>;
    const share = Math.min(used / limit, 1);
    return (
        <span class="meter">
            <i aria-hidden="true">
                <b class={share >= 1 ? "full" : undefined} style={{ width: `${share * 100}%` }} />
            </i>
            <span>{t.of(formatNumber(used), formatNumber(limit))}</span>
        </span>
    );
}

function Waiting({ count }: { count: number }) {
    return count > 0 ? <strong class="waiting">{formatNumber(count)}</strong> : <span class="muted">0</span>;
}

function usageColumns(): Column<Usage>[] {
    const t = messages.value.limits;
    return [
        {
            title: t.scope,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: (row) => <strong title={nameOf(row)}>{nameOf(row)}</strong>,
        },
        {
            title: t.running,
            width: "minmax(160px, 1fr)",
            narrow: "116px",
            cell: ({ usage, concurrency_limit }) => <Meter used={usage} limit={concurrency_limit} />,
        },
        {
            title: t.waiting,
            width: "72px",
            narrow: "52px",
            align: "end",
            cell: ({ num_waiters }) => <Waiting count={num_waiters} />,
        },
        {
            title: t.rule,
            width: "minmax(120px, 1fr)",
            cell: ({ rule_pattern }) => <code class="muted">{rule_pattern}</code>,
        },
    ];
}

function ruleColumns(usage: Usage[], onEdit: (rule: Rule) => void, onChange: () => void): Column<Rule>[] {
    const t = messages.value.limits;
    const limitedBy = (rule: Rule) => usage.filter(({ rule_pattern }) => rule_pattern === rule.pattern);
    return [
        {
            title: t.pattern,
            width: "minmax(120px, 1fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ pattern }) => <Pattern pattern={pattern} />,
        },
        {
            title: t.limit,
            width: "minmax(160px, 1fr)",
            narrow: "108px",
            align: "end",
            cell: (rule) => <Effect rule={rule} />,
        },
        {
            title: t.full,
            width: "104px",
            align: "end",
            cell: (rule) => {
                const scopes = limitedBy(rule);
                const full = scopes.filter((row) => row.usage >= (row.concurrency_limit ?? Infinity)).length;
                return scopes.length === 0 ? (
                    <span class="muted">–</span>
                ) : (
                    t.of(formatNumber(full), formatNumber(scopes.length))
                );
            },
        },
        {
            title: t.waiting,
            width: "72px",
            align: "end",
            cell: ({ num_waiting }) => <Waiting count={num_waiting ?? 0} />,
        },
        {
            title: t.description,
            width: "minmax(0, 2fr)",
            cell: ({ description }) => (
                <span class="muted" title={description ?? undefined}>
                    {description}
                </span>
            ),
        },
        {
            title: t.change,
            width: "100px",
            narrow: "92px",
            align: "end",
            cell: (rule) => <RuleActions rule={rule} onEdit={onEdit} onChange={onChange} />,
        },
    ];
}

/** Links to the deployment of a rule, or to the invocations of its service, key and scope. */
function Pattern({ pattern }: { pattern: string }) {
    const { deployment, ...filters } = subjectOf(pattern);
    const text = <code title={pattern}>{pattern}</code>;
    if (!deployment && !filters.service && !filters.scope) return text;
    return (
        <Link class="link" to={deployment ? ["deployments", deployment] : ["invocations"]} query={filters}>
            {text}
        </Link>
    );
}

/** What a rule does at present. Its numbers come last, because they do not apply while it is disabled or paused. */
function Effect({ rule }: { rule: Rule }) {
    const t = messages.value.limits;
    const own = [rule.concurrency && formatNumber(rule.concurrency), rule.rate].filter(Boolean).join(", ");
    const numbers = rule.inherits ? t.inherited : own;
    if (!rule.disabled && !isPaused(rule))
        return <span class={numbers ? undefined : "muted"}>{numbers || t.noLimit}</span>;
    return (
        <>
            {rule.disabled ? <Badge>{t.disabled}</Badge> : <Badge tone="amber">{t.paused}</Badge>}
            {numbers && !isNarrow.value && <span class="muted"> {numbers}</span>}
        </>
    );
}

interface ActionsProps {
    rule: Rule;
    onEdit: (rule: Rule) => void;
    onChange: () => void;
}

function RuleActions({ rule, onEdit, onChange }: ActionsProps) {
    const t = messages.value.limits;
    return (
        <span class="row-actions">
            <Button needs="operate" look="small" onClick={() => onEdit(rule)} aria-label={`${t.edit}: ${rule.pattern}`}>
                {t.edit}
            </Button>
            <Button
                needs="operate"
                look="quiet small"
                icon="trash"
                label={`${t.delete}: ${rule.pattern}`}
                onClick={() => remove(rule, onChange)}
            />
        </span>
    );
}

async function remove(rule: Rule, onChange: () => void) {
    const t = messages.value.limits;
    const title = t.deleteTitle(rule.pattern);
    if (!(await confirm({ title, text: t.deleteText, action: t.delete, danger: true }))) return;
    try {
        await deleteRule(rule);
        toast(t.deleted(rule.pattern));
    } catch (error) {
        toastError(error);
    }
    onChange();
}
