/** Examples, and the tables with their columns. A click puts a name into the query. */
import { useState } from "preact/hooks";
import { Input } from "../../components/fields";
import { Icon } from "../../components/icon";
import { Loaded } from "../../components/loaded";
import { type TableInfo, loadTables } from "../../data/sql";
import { messages } from "../../i18n";
import { useResource } from "../../lib/resource";
import { examples } from "./examples";

interface SidebarProps {
    onExample: (query: string) => void;
    onInsert: (name: string) => void;
}

export function Sidebar({ onExample, onInsert }: SidebarProps) {
    const t = messages.value.sql;
    const tables = useResource("sql:tables", loadTables);
    const [filter, setFilter] = useState("");
    return (
        <aside class="stack" aria-label={t.help}>
            <section class="card">
                <header>
                    <h2>{t.examplesTitle}</h2>
                </header>
                <ul class="examples">
                    {(Object.keys(examples) as (keyof typeof examples)[]).map((name) => (
                        <li key={name}>
                            <button type="button" onClick={() => onExample(examples[name])}>
                                {t.examples[name]}
                            </button>
                        </li>
                    ))}
                </ul>
            </section>
            <section class="card">
                <header>
                    <h2>{t.tables}</h2>
                    <Input
                        look="push"
                        type="search"
                        aria-label={t.filter}
                        placeholder={t.filter}
                        value={filter}
                        onValue={setFilter}
                    />
                </header>
                <Loaded resource={tables} placeholder={<p class="tables muted">{messages.value.common.loading}</p>}>
                    {(tables) => <Tables tables={tables} filter={filter.trim().toLowerCase()} onInsert={onInsert} />}
                </Loaded>
            </section>
        </aside>
    );
}

interface TablesProps {
    tables: TableInfo[];
    filter: string;
    onInsert: (name: string) => void;
}

function Tables({ tables, filter, onInsert }: TablesProps) {
    const [opened, setOpened] = useState<string | null>(null);
    const found = tables.flatMap((table) => {
        if (table.name.includes(filter)) return [table];
        const columns = table.columns.filter((column) => column.name.includes(filter));
        return columns.length > 0 ? [{ ...table, columns }] : [];
    });
    return (
        <ul class="tables">
            {found.map(({ name, columns }) => {
                const isOpen = opened === name || (filter !== "" && !name.includes(filter));
                return (
                    <li key={name}>
                        <button type="button" aria-expanded={isOpen} onClick={() => setOpened(isOpen ? null : name)}>
                            <Icon name={isOpen ? "down" : "right"} size={12} />
                            <span class="truncate">{name}</span>
                        </button>
                        {isOpen && (
                            <ul>
                                {columns.map((column) => (
                                    <li key={column.name}>
                                        <button type="button" onClick={() => onInsert(column.name)}>
                                            <span class="truncate">{column.name}</span>
                                            <span class="muted truncate">{typeName(column.type)}</span>
                                        </button>
                                    </li>
                                ))}
                            </ul>
                        )}
                    </li>
                );
            })}
        </ul>
    );
}

/** `Timestamp(Millisecond, Some("+00:00"))` is a time to users. */
function typeName(type: string): string {
    if (/^(Large|)Utf8/.test(type)) return "text";
    if (/^U?Int/.test(type)) return "integer";
    return (/^\w+/.exec(type)?.[0] ?? type).toLowerCase();
}
