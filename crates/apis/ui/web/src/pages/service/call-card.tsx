/** A card with a choice of handlers, and the form that calls the chosen one. */
import { Button } from "../../components/basics";
import { type HandlerChoice, HandlerSelect } from "../../components/handler-select";
import type { ScopedKey } from "../../data/state";
import { messages } from "../../i18n";
import { CallForm } from "./call-form";

interface CallCardProps {
    title: string;
    /** Undefined while they are loaded. */
    choices: HandlerChoice[] | undefined;
    chosen: HandlerChoice | undefined;
    preset: ScopedKey;
    /** Null closes the card. */
    onChoose: (name: string | null) => void;
}

export function CallCard({ title, choices, chosen, preset, onChoose }: CallCardProps) {
    return (
        <section class="card start" aria-label={title}>
            <header>
                <h2>{title}</h2>
                <span class="push" />
                <Button
                    look="quiet small"
                    icon="close"
                    label={messages.value.common.close}
                    onClick={() => onChoose(null)}
                />
            </header>
            <div class="body stack" aria-busy={!choices}>
                {choices && <HandlerSelect choices={choices} value={chosen?.name} onChange={onChoose} />}
                {chosen && (
                    <CallForm
                        key={JSON.stringify([chosen.name, preset.key, preset.scope])}
                        service={chosen.service}
                        handler={chosen.handler}
                        preset={preset}
                    />
                )}
            </div>
        </section>
    );
}
