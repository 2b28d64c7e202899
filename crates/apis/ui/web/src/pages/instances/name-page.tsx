/** One name of the registry: its instances, and the deployments that run on them. */
import { useDeployments } from "../../data/deployments";
import { addressOfName, registeredName } from "../../data/instances";
import { messages } from "../../i18n";
import { Link } from "../../lib/router";
import { useTitle } from "../../lib/text";
import { Tabs } from "../deployments/tabs";
import { InstancesCard } from "./instances-card";

export function NamePage({ name }: { name: string }) {
    const t = messages.value;
    const { data } = useDeployments();
    const deployments = data?.filter(({ uri }) => registeredName(uri) === name);
    useTitle(name);
    return (
        <>
            <header class="page-header">
                <div>
                    <h1>{name}</h1>
                    <div class="row wrap status-line">
                        {deployments?.length === 0 && <span class="muted">{t.instances.noDeployment}</span>}
                        {deployments?.map(({ id, uri }) => (
                            <Link key={id} class="link" to={["deployments", id]}>
                                {uri}
                            </Link>
                        ))}
                    </div>
                </div>
                <Tabs />
                {deployments?.length === 0 && (
                    <Link class="button" to={["deployments"]} query={{ register: addressOfName(name) }}>
                        {t.registration.title}
                    </Link>
                )}
            </header>
            <InstancesCard name={name} />
        </>
    );
}
