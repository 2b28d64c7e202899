/** The handlers of a service. An open one shows how to call it; it is part of the address. */
import { Badge } from "../../components/basics";
import { Icon } from "../../components/icon";
import type { Handler, Service } from "../../data/services";
import { maySome } from "../../data/session";
import { messages } from "../../i18n";
import { query, setQuery } from "../../lib/router";
import { CallForm } from "./call-form";

export function Handlers({ service }: { service: Service }) {
    const t = messages.value.service;
    const open = query.value.get("handler");
    return (
        <section class="card">
            <header>
                <h2>{t.handlers}</h2>
                {maySome("call", { service: service.name }) && <span class="muted">{t.handlersHint}</span>}
            </header>
            <ul class="handlers">
                {service.handlers.map((handler) => (
                    <Row key={handler.name} service={service} handler={handler} isOpen={handler.name === open} />
                ))}
            </ul>
        </section>
    );
}

function Row({ service, handler, isOpen }: { service: Service; handler: Handler; isOpen: boolean }) {
    const t = messages.value.service;
    return (
        <li>
            <button
                type="button"
                class="handler"
                aria-expanded={isOpen}
                onClick={() => setQuery({ handler: isOpen ? null : handler.name })}
            >
                <Icon name={isOpen ? "down" : "right"} />
                <strong class="truncate">{handler.name}</strong>
                {handler.ty && handler.ty !== "Exclusive" && <span class="muted">{t.handlerTypes[handler.ty]}</span>}
                {!handler.public && <Badge>{t.private}</Badge>}
                <span class="signature muted truncate">
                    {handler.input_description} → {handler.output_description}
                </span>
            </button>
            {isOpen && (
                <div class="handler-details">
                    {handler.documentation && <p class="documentation lines">{handler.documentation}</p>}
                    <CallForm service={service} handler={handler} />
                </div>
            )}
        </li>
    );
}
