/** Calls any public handler. The chosen one is part of the address. */
import { Button } from "../../components/basics";
import { HandlerSelect, handlerChoices } from "../../components/handler-select";
import { useServices } from "../../data/services";
import { messages } from "../../i18n";
import { setQuery } from "../../lib/router";
import { CallForm } from "../service/call-form";

/** If `target` is not a handler, the card begins with a handler of `service`, or with any. */
export function StartCard({ target, service }: { target: string; service: string }) {
    const t = messages.value;
    const { data: services } = useServices();
    const choices = handlerChoices(services ?? []).filter((choice) => choice.service.public && choice.handler.public);
    const chosen =
        choices.find(({ name }) => name === target) ??
        choices.find((choice) => choice.service.name === service) ??
        choices[0];
    return (
        <section class="card start" aria-label={t.invocations.startTitle}>
            <header>
                <h2>{t.invocations.startTitle}</h2>
                <span class="push" />
                <Button
                    look="quiet small"
                    icon="close"
                    label={t.common.close}
                    onClick={() => setQuery({ start: null })}
                />
            </header>
            <div class="body stack" aria-busy={!services}>
                {services && (
                    <HandlerSelect choices={choices} value={chosen?.name} onChange={(start) => setQuery({ start })} />
                )}
                {chosen && <CallForm key={chosen.name} service={chosen.service} handler={chosen.handler} />}
            </div>
        </section>
    );
}
