import { messages } from "../i18n";
import { Link } from "../lib/router";
import { Empty } from "./basics";

const icons = { services: "services", deployments: "deployments", schedules: "clock" } as const;

interface UnknownProps {
    name: string;
    list: keyof typeof icons;
    texts: { unknown: string; unknownText: string };
}

/** The page of something that does not exist, with a link to the list of those that do. */
export function Unknown({ name, list, texts }: UnknownProps) {
    return (
        <section class="card">
            <Empty heading="h1" icon={icons[list]} title={texts.unknown} text={texts.unknownText}>
                <code>{name}</code>
                <Link class="button" to={[list]}>
                    {messages.value.frame.pages[list]}
                </Link>
            </Empty>
        </section>
    );
}
