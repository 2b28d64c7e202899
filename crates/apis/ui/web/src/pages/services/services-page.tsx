/** All services with what runs of them. */
import { useState } from "preact/hooks";
import { Input } from "../../components/fields";
import { Loaded } from "../../components/loaded";
import { FirstService } from "../../components/register";
import { PartialResults, useCountColumns } from "../../components/service-counts";
import { type Column, Table } from "../../components/table";
import { type Service, useCounts, useServices } from "../../data/services";
import { may } from "../../data/session";
import { messages } from "../../i18n";
import { formatNumber } from "../../lib/format";
import { Link } from "../../lib/router";

/** From here on, a filter is faster than looking through the list. */
const manyServices = 20;

export function ServicesPage() {
    const t = messages.value;
    const services = useServices();
    const counts = useCounts();
    const [filter, setFilter] = useState("");
    const columns: Column<Service>[] = [
        {
            title: t.overview.service,
            width: "minmax(160px, 2fr)",
            narrow: "minmax(0, 1fr)",
            cell: (service) => <strong>{service.name}</strong>,
        },
        { title: t.service.type, width: "minmax(120px, 1fr)", cell: (service) => t.service.types[service.ty] },
        {
            title: t.service.handlers,
            width: "80px",
            align: "end",
            cell: (service) => formatNumber(service.handlers.length),
        },
        ...useCountColumns(counts.data?.counts ?? null),
    ];
    const matching = (rows: Service[]) =>
        rows.length > manyServices
            ? rows.filter(({ name }) => name.toLowerCase().includes(filter.trim().toLowerCase()))
            : rows;
    const table = (rows: Service[] | undefined) => (
        <section class="card">
            {rows && rows.length > manyServices && (
                <header>
                    <Input
                        type="search"
                        aria-label={t.sql.filter}
                        placeholder={t.sql.filter}
                        value={filter}
                        onValue={setFilter}
                    />
                    <span class="muted push">{formatNumber(matching(rows).length)}</span>
                </header>
            )}
            <Table
                label={t.overview.services}
                columns={columns}
                rows={rows && matching(rows)}
                keyOf={(row) => row.name}
                linkTo={(row) => ({ to: ["services", row.name] })}
            />
            <PartialResults />
        </section>
    );
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{t.frame.pages.services}</h1>
                </div>
                {services.data && services.data.length > 0 && may("deploy") && (
                    <Link class="button" to={["deployments"]} query={{ register: "1" }}>
                        {t.registration.title}
                    </Link>
                )}
            </header>
            <Loaded resource={services} placeholder={table(undefined)}>
                {(rows) => (rows.length === 0 ? <FirstService /> : table(rows))}
            </Loaded>
        </>
    );
}
