/** Links between deployments and the instances on which they can run. */
import { messages } from "../../i18n";
import { Link, segments } from "../../lib/router";

const tabs = ["deployments", "instances"] as const;

export function Tabs() {
    const t = messages.value;
    const current = segments.value[0];
    return (
        <nav class="chips" aria-label={t.instances.tabs}>
            {tabs.map((tab) => (
                <Link key={tab} class="chip" to={[tab]} aria-current={current === tab ? "page" : undefined}>
                    {t.frame.pages[tab]}
                </Link>
            ))}
        </nav>
    );
}
