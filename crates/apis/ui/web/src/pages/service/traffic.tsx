/** The deployments of a service, and the share of its new invocations that each receives. */
import { Time } from "../../components/basics";
import { DeploymentName } from "../../components/deployment-name";
import { type Column, Table } from "../../components/table";
import { Percent, Ramps, TrafficButton } from "../../components/traffic";
import { type Share, canRollBack, useTraffic } from "../../data/traffic";
import { messages } from "../../i18n";
import { parseTime } from "../../lib/format";
import { Link } from "../../lib/router";
import { UseBadge } from "../deployments/status";

/** Older ones are on the page of all deployments. */
const shownIdle = 3;

export function TrafficCard({ service }: { service: string }) {
    const t = messages.value;
    const { data: traffic } = useTraffic();
    if (!traffic) return null;
    const own = (share: Share) => share.services.filter(({ name }) => name === service);
    const percent = (share: Share) => own(share)[0]?.percent ?? 0;
    const shares = traffic.deployments.filter((share) => own(share).length > 0).reverse();
    // The token does not cover its deployments.
    if (shares.length === 0) return null;
    const active = shares.filter((share) => percent(share) > 0);
    const rows = [...active, ...shares.filter((share) => percent(share) === 0).slice(0, shownIdle)];
    const current = active.find((share) => percent(share) === 100);
    // A deployment can be current for its other services only.
    const stateOf = (share: Share) =>
        percent(share) > 0
            ? share.ramp
                ? "candidate"
                : "current"
            : share.state === "current"
              ? "previous"
              : share.state;
    const columns: Column<Share>[] = [
        {
            title: t.invocation.deployment,
            width: "minmax(0, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: ({ id }) => (
                <strong>
                    <DeploymentName id={id} />
                </strong>
            ),
        },
        { title: t.invocations.status, width: "112px", narrow: "96px", cell: (row) => <UseBadge use={stateOf(row)} /> },
        {
            title: t.traffic.title,
            width: "80px",
            narrow: "48px",
            align: "end",
            cell: (row) => <Percent services={own(row)} />,
        },
        {
            title: t.deployments.registered,
            width: "104px",
            align: "end",
            cell: (row) => <Time at={parseTime(row.created_at)} />,
        },
    ];
    return (
        <>
            <Ramps shares={shares} traffic={traffic} />
            <section class="card" aria-label={t.traffic.title}>
                <header>
                    <h2>{t.traffic.title}</h2>
                    <span class="push" />
                    {rows.length < shares.length && (
                        <Link class="link" to={["deployments"]}>
                            {t.overview.viewAll}
                        </Link>
                    )}
                    {current && canRollBack(current, traffic) && (
                        <TrafficButton share={current} action="rollBack" look="small" />
                    )}
                </header>
                <Table
                    label={t.frame.pages.deployments}
                    columns={columns}
                    rows={rows}
                    keyOf={({ id }) => id}
                    linkTo={({ id }) => ({ to: ["deployments", id] })}
                />
            </section>
        </>
    );
}
