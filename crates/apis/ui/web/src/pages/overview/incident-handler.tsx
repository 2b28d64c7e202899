/** Says whether a handler is told of new incidents. */
import { Badge, CopyButton } from "../../components/basics";
import { useIncidentHandler } from "../../data/incidents";
import { messages } from "../../i18n";
import { Link } from "../../lib/router";

const command = "abide incidents notify Service/handler";

export function IncidentHandler() {
    const t = messages.value.incidents;
    const { data } = useIncidentHandler();
    if (!data) return null;
    const { target, problem } = data;
    if (!target) {
        return (
            <p class="incident-handler muted">
                {t.nobodyIsTold} <code>{command}</code> <CopyButton text={command} />
            </p>
        );
    }
    return (
        <p class="incident-handler muted">
            {t.isTold}{" "}
            <Link class="link" to={["services", target.service]}>
                {[target.service, target.key, target.handler].filter(Boolean).join("/")}
            </Link>{" "}
            {problem && (
                <>
                    <Badge tone="red">{t.handlerFails}</Badge> {problem}
                </>
            )}
        </p>
    );
}
