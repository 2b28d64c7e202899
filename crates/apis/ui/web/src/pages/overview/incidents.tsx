/** Stuck, stranded, waiting and failed invocations by handler and cause, with the actions that repair them. */
import { useState } from "preact/hooks";
import { Badge, Button, CopyButton, Time } from "../../components/basics";
import { type Ask, useBulkChange } from "../../components/bulk-change";
import { DeploymentLink, useDeploymentNames } from "../../components/deployment-name";
import { confirm } from "../../components/dialog";
import { Icon } from "../../components/icon";
import { actionIcons, isDangerous } from "../../components/invocation-actions";
import { Loaded } from "../../components/loaded";
import { PausedQueues } from "../../components/paused-queues";
import { Rescue } from "../../components/rescue";
import { type Incident, type Incidents, useIncidents } from "../../data/incidents";
import type { Action, Deployment } from "../../data/invocations";
import { usePausedQueues } from "../../data/pauses";
import type { Criteria } from "../../data/search";
import { useServices } from "../../data/services";
import { maySome } from "../../data/session";
import { messages } from "../../i18n";
import { parseTime } from "../../lib/format";
import { Link, type Query } from "../../lib/router";
import { IncidentHandler } from "./incident-handler";

/** They fit on one screen with the state of the cluster. */
const shownAtFirst = 6;
const shownDeployments = 2;

export function IncidentsCard() {
    const t = messages.value.overview;
    const incidents = useIncidents();
    const queues = usePausedQueues();
    return (
        <section class="card" aria-label={t.attention}>
            <header class="wrap">
                <h2>{t.attention}</h2>
                {incidents.data?.complete === false && <span class="muted">{messages.value.incidents.incomplete}</span>}
                {incidents.data && <ListLinks {...incidents.data} />}
            </header>
            <PausedQueues queues={queues} />
            <Loaded resource={incidents} placeholder={<div class="calm" aria-busy="true" />}>
                {(data) => (data.incidents.length > 0 || queues.length === 0) && <List {...data} />}
            </Loaded>
            <IncidentHandler />
        </section>
    );
}

/** The filter of the list that has the invocations of each kind of incident. */
const filters = { stuck: "attention", failed: "failed", waiting: "active", stranded: "active" } as const;

/** No list has all kinds, so each kind that occurs gets its link. */
function ListLinks({ incidents, complete }: Incidents) {
    const t = messages.value;
    const statuses = new Set(incidents.map(({ kind }) => filters[kind]));
    // The lists also have invocations that are not counted here.
    if (!complete) statuses.add("attention").add("failed");
    return (
        <div class="row wrap push list-links">
            {[...statuses].map((status) => (
                <Link key={status} class="link" to={["invocations"]} query={{ status }}>
                    {statuses.size === 1 ? t.overview.viewAll : t.incidents.view[status]}
                </Link>
            ))}
        </div>
    );
}

function List({ incidents, more, complete }: Incidents) {
    const t = messages.value.incidents;
    const [showsAll, setShowsAll] = useState(false);
    const shown = showsAll ? incidents : incidents.slice(0, shownAtFirst);
    if (incidents.length === 0) {
        return (
            <div class="calm">
                {complete && <Icon name="check" />}
                {complete ? t.none : t.noneFound}
            </div>
        );
    }
    return (
        <ul class="incidents">
            {shown.map((incident) => (
                <Group key={keyOf(incident)} incident={incident} first={firstWithCause(incidents, incident)} />
            ))}
            {shown.length < incidents.length && (
                <li class="calm">
                    <Button look="small" onClick={() => setShowsAll(true)}>
                        {t.showMore(incidents.length - shown.length)}
                    </Button>
                </li>
            )}
            {showsAll && more > 0 && <li class="calm">{t.leftOut(more)}</li>}
        </ul>
    );
}

const nameOf = ({ service, handler }: Incident) => `${service}/${handler}`;
const keyOf = (incident: Incident) =>
    incident.id ?? `${incident.kind} ${nameOf(incident)} ${incident.deployments[0]?.id}`;

/** The filters that list the invocations of an incident. */
export function queryOf({ id, kind, service, deployments }: Incident): Query {
    if (kind === "stranded") return { service, deployment: deployments[0]?.id };
    // Before its first attempt, an invocation has no deployment by which a search could find it.
    if (kind === "waiting") return { service, status: "active" };
    return { service, incident: id, status: filters[kind] };
}

/** The server lists the incidents with one cause together. Undefined for the first of them. */
function firstWithCause(all: Incident[], incident: Incident): Incident | undefined {
    const first = all.find(({ kind, cause }) => kind === incident.kind && cause !== null && cause === incident.cause);
    return first === incident ? undefined : first;
}

function Group({ incident, first }: { incident: Incident; first?: Incident }) {
    const t = messages.value.incidents;
    const { id, kind, cause, count, retrying, paused, deployments, advice } = incident;
    const isStranded = kind === "stranded";
    const text = isStranded ? t.rolledBack : (cause ?? (id === null ? t.furtherCauses : t.pausedByHand));
    const from = deployments[0]?.id;
    const hasMismatch = (advice === "release" || advice === "restart") && cause?.startsWith("[570]");
    const replaced = hasMismatch ? deployments.find(({ current }) => current) : undefined;
    const command = incident.move_to && `abide deployments move ${from} --to ${incident.move_to} --interrupt`;
    return (
        <li class={first ? "incident same-cause" : "incident"}>
            <div>
                <div class="row wrap">
                    <Link class="link" to={["invocations"]} query={queryOf(incident)}>
                        <strong>{nameOf(incident)}</strong>
                    </Link>
                    {paused > 0 && <Badge tone="amber">{t.paused(paused)}</Badge>}
                    {retrying > 0 && <Badge tone="amber">{t.retrying(retrying)}</Badge>}
                    {isStranded && <Badge tone="amber">{t.stranded(count)}</Badge>}
                    {kind === "waiting" && <Badge tone="amber">{t.waiting(count)}</Badge>}
                    {kind === "failed" && <Badge tone="red">{t.failed(count)}</Badge>}
                    <span class="muted">
                        {t.since} <Time at={parseTime(incident.since)} />
                    </span>
                    {deployments.slice(0, shownDeployments).map(({ id }) => (
                        <DeploymentLink key={id} id={id} />
                    ))}
                    {deployments.length > shownDeployments && (
                        <span class="muted">+{deployments.length - shownDeployments}</span>
                    )}
                </div>
                <p class="cause" title={text}>
                    {first ? t.sameCause(nameOf(first)) : text}
                </p>
                {!first && incident.example && (
                    <p class="cause muted" title={incident.example}>
                        {t.example} {incident.example}
                    </p>
                )}
                {replaced && (
                    <Rescue deployment={replaced.id} failed={advice === "restart" ? `--incident ${id}` : undefined} />
                )}
                {!replaced && advice && advice !== first?.advice && advice !== "resume" && advice !== "restart" && (
                    <p class="muted">{t.advice[advice]}</p>
                )}
                {command && (
                    <p class="cause">
                        <code>{command}</code> <CopyButton text={command} />
                    </p>
                )}
            </div>
            <div class="row wrap">
                {id && incident.action && <RepairButton id={id} incident={incident} action={incident.action} />}
                {id && kind === "stuck" && paused > 0 && cause && (
                    <RepairButton
                        id={id}
                        incident={incident}
                        action={{ operation: "kill-as-failure", deployment: "keep" }}
                    />
                )}
                {id && kind === "failed" && (
                    <RepairButton id={id} incident={incident} action={{ operation: "dismiss", deployment: "keep" }} />
                )}
            </div>
        </li>
    );
}

interface RepairProps {
    id: string;
    incident: Incident;
    action: { operation: Action; deployment: Deployment; check?: boolean };
}

function RepairButton({ id, incident, action: { operation: action, deployment, check } }: RepairProps) {
    const { incidents: t, invocation, invocations, repair } = messages.value;
    const { counting, isBlocked, perform } = useBulkChange(id);
    const { service, kind } = incident;
    const current = useServices().data?.find(({ name }) => name === service)?.deployment_id;
    const address = useDeploymentNames()(current ?? "");
    // Until a fix is registered, the latest deployment is the one on which they are.
    const hasNewer = incident.deployments.length === 0 || incident.deployments.some(({ current }) => !current);
    const isMoving = action === "resume" && deployment === "latest" && hasNewer;
    const label = isMoving ? repair.actions["resume-on-latest"] : invocation.actions[action];
    const text = isMoving ? t.moveText(address) : invocation.explain[action];
    const ask: Ask = async (count, details) => {
        const title = invocation.ask(invocation.actions[action], t.of(invocations.shown(count), nameOf(incident)));
        return (await confirm({ title, text, details, action: label, danger: isDangerous(action) }))
            ? { deployment, check }
            : null;
    };
    const criteria: Criteria = { service, incident: id, statuses: [kind === "stuck" ? "unfinished" : "failed"] };
    const onClick = () => perform(action, criteria, ask, { count: incident.count });
    if (!maySome("operate", { service, handler: incident.handler })) return null;
    return (
        <Button icon={actionIcons[action]} busy={counting !== null} disabled={isBlocked} onClick={onClick}>
            {label}
        </Button>
    );
}
