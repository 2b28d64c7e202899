/** Links between the pages for operators. */
import { messages } from "../../i18n";
import { Link, segments } from "../../lib/router";

const tabs = ["cluster", "kafka"] as const;

export function Tabs() {
    const t = messages.value.operate;
    const current = segments.value[0];
    return (
        <nav class="chips" aria-label={t.tabsLabel}>
            {tabs.map((tab) => (
                <Link key={tab} class="chip" to={[tab]} aria-current={current === tab ? "page" : undefined}>
                    {t.tabs[tab]}
                </Link>
            ))}
        </nav>
    );
}
