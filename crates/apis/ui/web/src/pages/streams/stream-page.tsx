/** The last messages of one stream, and new ones as they arrive. */
import { Badge } from "../../components/basics";
import { describeError } from "../../components/loaded";
import { type Followed, readablePath, useMessages } from "../../data/streams";
import { messages } from "../../i18n";
import { silentSince } from "../../lib/connection";
import { formatNumber } from "../../lib/format";
import { Link, query } from "../../lib/router";
import { useTitle } from "../../lib/text";
import "./streams.css";

export function StreamPage({ service, path }: { service: string; path: string }) {
    const t = messages.value.streams;
    const scope = query.value.get("scope");
    const followed = useMessages(path, scope);
    useTitle(readablePath(path));
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{readablePath(path)}</h1>
                    <div class="row wrap status-line">
                        {scope && <span class="muted">{`${t.scope}: ${scope}`}</span>}
                        {followed && <Status followed={followed} />}
                    </div>
                </div>
                <Link class="button" to={["streams", service]}>
                    {t.of(service)}
                </Link>
            </header>
            {followed ? <Messages followed={followed} /> : <div class="card loading-block" aria-busy="true" />}
        </>
    );
}

function Status({ followed: { error, isClosed } }: { followed: Followed }) {
    const t = messages.value.streams;
    if (error) return <span role="alert">{describeError(error)}</span>;
    if (!isClosed && silentSince.value !== null) return <Badge>{messages.value.cluster.states.unknown}</Badge>;
    return isClosed ? (
        <Badge>{t.closed}</Badge>
    ) : (
        <Badge tone="green" live>
            {t.live}
        </Badge>
    );
}

function Messages({ followed }: { followed: Followed }) {
    const t = messages.value.streams;
    const { first, error } = followed;
    // The newest is first, so that it is in view without scrolling.
    const newestFirst = followed.messages.map((text, index) => ({ text, index: first + index })).reverse();
    return (
        <section class="card" aria-label={t.messages}>
            <div class="body">
                {newestFirst.length === 0 && !error && <p class="muted">{t.empty}</p>}
                <ol class="stream-messages mono">
                    {newestFirst.map(({ text, index }) => (
                        <li key={index} value={index}>
                            {text}
                        </li>
                    ))}
                </ol>
                {first > 0 && <p class="muted">{t.omitted(formatNumber(first))}</p>}
            </div>
        </section>
    );
}
