/** Forms for a Kafka cluster and a subscription. */
import { useState } from "preact/hooks";
import { toast } from "../../components/dialog";
import { Field, FormDialog } from "../../components/form-dialog";
import { HandlerSelect, handlerChoices } from "../../components/handler-select";
import { type KafkaCluster, createKafkaCluster, createSubscription, parseProperties } from "../../data/kafka";
import { useServices } from "../../data/services";
import { messages } from "../../i18n";

interface DialogProps {
    onClose: () => void;
    onChange: () => void;
}

export function ClusterDialog({ onClose, onChange }: DialogProps) {
    const t = messages.value.kafka;
    const [name, setName] = useState("");
    const [servers, setServers] = useState("localhost:9092");
    const [properties, setProperties] = useState("");
    const create = async () => {
        await createKafkaCluster(name, { "bootstrap.servers": servers, ...readProperties(properties) });
        toast(t.clusterCreated(name));
        onChange();
    };
    return (
        <FormDialog title={t.addCluster} action={t.create} onClose={onClose} onSubmit={create}>
            <Field label={t.name}>
                <input
                    class="field"
                    required
                    autofocus
                    value={name}
                    onInput={(event) => setName(event.currentTarget.value.trim())}
                />
            </Field>
            <Field label={t.servers}>
                <input
                    class="field mono"
                    required
                    value={servers}
                    onInput={(event) => setServers(event.currentTarget.value.trim())}
                />
            </Field>
            <Properties text={properties} onChange={setProperties} example={"security.protocol=SASL_SSL"} />
        </FormDialog>
    );
}

export function SubscriptionDialog({ clusters, onClose, onChange }: DialogProps & { clusters: KafkaCluster[] }) {
    const t = messages.value.kafka;
    const services = useServices().data ?? [];
    const handlers = handlerChoices(services);
    const [cluster, setCluster] = useState(clusters[0]?.name ?? "");
    const [topic, setTopic] = useState("");
    const [chosen, setHandler] = useState("");
    const [options, setOptions] = useState("");
    const target = chosen || (handlers[0]?.name ?? "");
    const create = async () => {
        const slash = target.lastIndexOf("/");
        const [service, handler] = [target.slice(0, slash), target.slice(slash + 1)];
        await createSubscription({ cluster, topic, service, handler, options: readProperties(options) });
        toast(t.subscriptionCreated(topic, target));
        onChange();
    };
    return (
        <FormDialog title={t.addSubscription} action={t.create} onClose={onClose} onSubmit={create}>
            <Field label={t.cluster}>
                <Select value={cluster} choices={clusters.map(({ name }) => name)} onChange={setCluster} />
            </Field>
            <Field label={t.topic}>
                <input
                    class="field mono"
                    required
                    autofocus
                    value={topic}
                    onInput={(event) => setTopic(event.currentTarget.value.trim())}
                />
            </Field>
            <HandlerSelect choices={handlers} value={target} onChange={setHandler} />
            <Properties text={options} onChange={setOptions} example="auto.offset.reset=earliest" />
        </FormDialog>
    );
}

interface SelectProps {
    value: string;
    choices: string[];
    onChange: (value: string) => void;
}

function Select({ value, choices, onChange }: SelectProps) {
    return (
        <select class="field" required value={value} onChange={(event) => onChange(event.currentTarget.value)}>
            {choices.map((choice) => (
                <option key={choice} value={choice}>
                    {choice}
                </option>
            ))}
        </select>
    );
}

interface PropertiesProps {
    text: string;
    example: string;
    onChange: (text: string) => void;
}

function Properties({ text, example, onChange }: PropertiesProps) {
    const t = messages.value.kafka;
    return (
        <Field label={t.options} hint={t.optionsHint}>
            <textarea
                class="field mono"
                rows={3}
                placeholder={example}
                spellcheck={false}
                value={text}
                onInput={(event) => onChange(event.currentTarget.value)}
            />
        </Field>
    );
}

function readProperties(text: string): Record<string, string> {
    const properties = parseProperties(text);
    if (!properties) throw new Error(messages.value.kafka.invalidOptions);
    return properties;
}
