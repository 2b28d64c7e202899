/** Calls any public handler. The chosen one is part of the address. */
import { handlerChoices } from "../../components/handler-select";
import { useServices } from "../../data/services";
import { maySome } from "../../data/session";
import { type Place } from "../../data/state";
import { messages } from "../../i18n";
import { setQuery } from "../../lib/router";
import { CallCard } from "../service/call-card";

/** If `target` is not a handler, the card begins with a handler of the service of `place`, or with any. */
export function StartCard({ target, place }: { target: string; place: Place }) {
    const t = messages.value;
    const { data: services } = useServices();
    const choices = handlerChoices(services ?? []).filter(
        ({ service, handler }) =>
            service.public && handler.public && maySome("call", { service: service.name, handler: handler.name }),
    );
    const chosen =
        choices.find(({ name }) => name === target) ??
        choices.find((choice) => choice.service.name === place.service) ??
        choices[0];
    return (
        <CallCard
            title={t.invocations.startTitle}
            choices={services && choices}
            chosen={chosen}
            preset={place}
            onChoose={(start) => setQuery({ start })}
        />
    );
}
