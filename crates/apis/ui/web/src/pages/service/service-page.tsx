/** One service: what runs of it, its traffic, its figures, its handlers, and its settings. */
import { Badge } from "../../components/basics";
import { DeploymentLink } from "../../components/deployment-name";
import { Loaded } from "../../components/loaded";
import { PauseNotes } from "../../components/pauses";
import { CountFacts } from "../../components/service-counts";
import { Unknown } from "../../components/unknown";
import { useFigures } from "../../data/figures";
import { type Service, runHandlerOf, useCounts, useService } from "../../data/services";
import { messages } from "../../i18n";
import { formatCount, formatNumber } from "../../lib/format";
import { Link } from "../../lib/router";
import { useTitle } from "../../lib/text";
import { FiguresCard } from "./figures";
import { Handlers } from "./handlers";
import { SettingsCard } from "./settings";
import { TrafficCard } from "./traffic";
import { VersionsCard } from "./versions";
import "./service.css";

export function ServicePage({ service: name }: { service: string }) {
    const service = useService(name);
    const t = messages.value.service;
    useTitle(name);
    return (
        <Loaded resource={service} placeholder={<div class="card loading-block" aria-busy="true" />}>
            {(data) => (data ? <Details service={data} /> : <Unknown name={name} list="services" texts={t} />)}
        </Loaded>
    );
}

function Details({ service }: { service: Service }) {
    const t = messages.value;
    return (
        <div class="stack">
            <header class="page-header">
                <div>
                    <h1>{service.name}</h1>
                    <div class="row wrap status-line">
                        <span class="muted">
                            {t.service.types[service.ty]} · {t.service.revision(formatNumber(service.revision))}
                            {service.code_version && ` · ${t.versions.named(service.code_version)}`}
                        </span>
                        <DeploymentLink id={service.deployment_id} />
                        {!service.public && <Badge>{t.service.private}</Badge>}
                    </div>
                    {service.documentation && <p class="documentation lines">{service.documentation}</p>}
                </div>
                <div class="row wrap">
                    {service.ty !== "Service" && (
                        <Link class="button" to={["services", service.name, "keys"]}>
                            {service.ty === "Workflow" ? t.byKey.runs : t.byKey.objects}
                        </Link>
                    )}
                    {service.ty !== "Service" && (
                        <Link class="button" to={["state", service.name]}>
                            {t.service.browseState}
                        </Link>
                    )}
                    {service.streams && (
                        <Link class="button" to={["streams", service.name]}>
                            {t.streams.title}
                        </Link>
                    )}
                    <Link class="button" to={["invocations"]} query={{ service: service.name }}>
                        {t.invocations.title}
                    </Link>
                </div>
            </header>
            <PauseNotes service={service.name} />
            <Activity service={service.name} run={runHandlerOf(service)} />
            <TrafficCard service={service.name} />
            {service.code_version && (
                <VersionsCard key={service.name} service={service.name} registered={service.code_version} />
            )}
            <FiguresCard service={service} />
            <Handlers service={service} />
            <SettingsCard service={service} />
        </div>
    );
}

/** For a workflow, the results are those of its handler `run`, without signals and queries. */
function Activity({ service, run }: { service: string; run: string | undefined }) {
    const t = messages.value.figures;
    const counts = useCounts();
    const { data: figures } = useFigures(service, "1d");
    const totals = figures?.totals.filter(({ handler }) => !run || handler === run);
    const cancelled = totals?.reduce((sum, total) => sum + total.cancelled, 0) ?? 0;
    return (
        <section class="card" aria-label={messages.value.service.activity}>
            <dl class="facts activity body">
                <CountFacts service={service} counts={counts.data?.counts ?? null} />
                {(["succeeded", "failed"] as const).map((status) => {
                    const count = totals?.reduce((sum, total) => sum + total[status], 0);
                    return (
                        <div key={status}>
                            <dt>{t.inDay(t[status])}</dt>
                            <dd class="count-fact">
                                {count ? (
                                    <Link
                                        class="count"
                                        to={run ? ["services", service, "keys"] : ["invocations"]}
                                        query={run ? { status } : { service, status }}
                                        title={formatNumber(count)}
                                    >
                                        {formatCount(count)}
                                    </Link>
                                ) : (
                                    <span class="muted">{count ?? "–"}</span>
                                )}
                            </dd>
                        </div>
                    );
                })}
                {cancelled > 0 && (
                    <div title={t.cancelledText}>
                        <dt>{t.inDay(t.cancelled)}</dt>
                        <dd class="count-fact">{formatCount(cancelled)}</dd>
                    </div>
                )}
            </dl>
        </section>
    );
}
