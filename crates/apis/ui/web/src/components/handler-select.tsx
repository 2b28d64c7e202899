/** Chooses one of the registered handlers. */
import type { Handler, Service } from "../data/services";
import { messages } from "../i18n";
import { Select } from "./fields";
import { Field } from "./form-dialog";

export interface HandlerChoice {
    /** `Service/handler`. */
    name: string;
    service: Service;
    handler: Handler;
}

/** The `run` of a workflow comes before its other handlers, which need a workflow that has started. */
export function handlerChoices(services: Service[]): HandlerChoice[] {
    const rank = ({ ty }: Handler) => (ty === "Workflow" ? 0 : 1);
    return services.flatMap((service) =>
        service.handlers
            .toSorted((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name))
            .map((handler) => ({ name: `${service.name}/${handler.name}`, service, handler })),
    );
}

interface HandlerSelectProps {
    choices: HandlerChoice[];
    value: string | undefined;
    onChange: (name: string) => void;
}

export function HandlerSelect({ choices, value, onChange }: HandlerSelectProps) {
    const t = messages.value.kafka;
    return (
        <Field label={t.handler} hint={choices.length === 0 ? t.noHandlers : undefined}>
            <Select required value={value} choices={choices.map(({ name }) => name)} onValue={onChange} />
        </Field>
    );
}
