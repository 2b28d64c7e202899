/** A deployment has one name on all pages: its address. Only a removed one is named by its ID. */
import { useDeployments } from "../data/deployments";
import { Link } from "../lib/router";

/** Returns a function that names a deployment. */
export function useDeploymentNames(): (id: string) => string {
    const { data: deployments } = useDeployments();
    return (id) => deployments?.find((deployment) => deployment.id === id)?.uri ?? id;
}

/** In a narrow column, the part that tells it from the other deployments stays visible. */
export function DeploymentName({ id }: { id: string }) {
    const { data: deployments = [] } = useDeployments(id);
    const name = deployments.find((deployment) => deployment.id === id)?.uri ?? id;
    const others = deployments.filter((deployment) => deployment.id !== id).map(({ uri }) => uri);
    const { scheme, shared, own } = splitAddress(name, others);
    return (
        <span class="address" title={name}>
            <span class="scheme">{scheme}</span>
            <span class="shared">{shared}</span>
            <span class="own">{own}</span>
        </span>
    );
}

export function DeploymentLink({ id }: { id: string }) {
    return (
        <Link class="link" to={["deployments", id]}>
            <DeploymentName id={id} />
        </Link>
    );
}

/** `own` begins with the word in which an address differs from the most similar other one. */
export function splitAddress(address: string, others: string[]): { scheme: string; shared: string; own: string } {
    const scheme = address.startsWith("http://") ? "http://" : "";
    let common = 0;
    for (const other of others) {
        while (common < address.length && other.startsWith(address.slice(0, common + 1))) common += 1;
    }
    const start = Math.max(address.slice(0, common).replace(/[a-z\d]{1,5}$/i, "").length, scheme.length);
    return { scheme, shared: address.slice(scheme.length, start), own: address.slice(start) };
}
