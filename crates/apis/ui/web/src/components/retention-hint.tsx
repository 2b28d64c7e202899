/** Failures expire after a day by default, so they need a longer retention to outlast a weekend. */
import { useServices } from "../data/services";
import { messages } from "../i18n";
import { quoted } from "../lib/shell";
import { CopyButton } from "./basics";

export function RetentionHint({ services }: { services: string[] }) {
    // A failure can outlive its service, whose name would make the command fail.
    const registered = useServices().data ?? [];
    const names = registered.filter(({ name }) => services.includes(name)).map(({ name }) => quoted(name));
    if (names.length === 0) return null;
    const command = `abide services retain ${names.join(" ")} --for 7d`;
    return (
        <p class="muted">
            {messages.value.plans.retain} <code>{command}</code> <CopyButton text={command} />
        </p>
    );
}
