/** Forms for a Kafka cluster and a subscription. */
import { useState } from "preact/hooks";
import { toast } from "../../components/dialog";
import { Input, Select, TextArea } from "../../components/fields";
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
                <Input required autofocus value={name} onValue={(value) => setName(value.trim())} />
            </Field>
            <Field label={t.servers}>
                <Input look="mono" required value={servers} onValue={(value) => setServers(value.trim())} />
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
    const [typedId, setId] = useState("");
    const target = chosen || (handlers[0]?.name ?? "");
    const create = async () => {
        const slash = target.lastIndexOf("/");
        const [service, handler] = [target.slice(0, slash), target.slice(slash + 1)];
        const id = typedId || undefined;
        await createSubscription({ id, cluster, topic, service, handler, options: readProperties(options) });
        toast(t.subscriptionCreated(topic, target));
        onChange();
    };
    return (
        <FormDialog title={t.addSubscription} action={t.create} onClose={onClose} onSubmit={create}>
            <Field label={t.cluster}>
                <Select required value={cluster} choices={clusters.map(({ name }) => name)} onValue={setCluster} />
            </Field>
            <Field label={t.topic}>
                <Input look="mono" required autofocus value={topic} onValue={(value) => setTopic(value.trim())} />
            </Field>
            <HandlerSelect choices={handlers} value={target} onChange={setHandler} />
            <Properties text={options} onChange={setOptions} example="auto.offset.reset=earliest" />
            <Field label={t.id} hint={t.idHint}>
                <Input look="mono" value={typedId} onValue={(value) => setId(value.trim())} />
            </Field>
        </FormDialog>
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
            <TextArea rows={3} placeholder={example} value={text} onValue={onChange} />
        </Field>
    );
}

function readProperties(text: string): Record<string, string> {
    const properties = parseProperties(text);
    if (!properties) throw new Error(messages.value.kafka.invalidOptions);
    return properties;
}
