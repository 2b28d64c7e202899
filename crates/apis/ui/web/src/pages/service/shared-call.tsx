/** Calls the shared handlers of one workflow or object, which run while its key is in use. The address has the chosen one. */
import { Button } from "../../components/basics";
import { type HandlerChoice, handlerChoices } from "../../components/handler-select";
import { useServices } from "../../data/services";
import { may } from "../../data/session";
import type { Place } from "../../data/state";
import { messages } from "../../i18n";
import { query, setQuery } from "../../lib/router";
import { CallCard } from "./call-card";

function useSharedHandlers({ service, scope }: Place): HandlerChoice[] {
    const { data: services = [] } = useServices();
    const own = services.filter(({ name }) => name === service);
    return handlerChoices(own).filter(
        ({ handler }) => handler.ty === "Shared" && may("call", { service, handler: handler.name, scope }),
    );
}

function titleOf({ service }: HandlerChoice): string {
    const t = messages.value.service;
    return service.ty === "Workflow" ? t.signalOrQuery : t.callShared;
}

export function SharedCallButton({ place }: { place: Place }) {
    const choices = useSharedHandlers(place);
    const first = choices.find(({ handler }) => handler.public) ?? choices[0];
    if (!first) return null;
    return (
        <Button icon="signal" onClick={() => setQuery({ call: first.name })}>
            {titleOf(first)}
        </Button>
    );
}

export function SharedCallCard({ place }: { place: Place }) {
    const choices = useSharedHandlers(place);
    const chosen = choices.find(({ name }) => name === query.value.get("call"));
    if (!chosen) return null;
    return (
        <CallCard
            title={titleOf(chosen)}
            choices={choices}
            chosen={chosen}
            preset={place}
            onChoose={(call) => setQuery({ call })}
        />
    );
}
