/**
 * The pages. To add one, write its component and name it here; see `crates/apis/ui/README.md`.
 *
 * `:name` in a path matches one segment and is passed to the component as a property.
 */
import type { FunctionComponent } from "preact";
import type { IconName } from "../components/icon";
import { ByKeyPage, ObjectsPage, WorkflowsPage } from "./by-key/by-key-page";
import { DeploymentPage } from "./deployment/deployment-page";
import { DeploymentsPage } from "./deployments/deployments-page";
import { ClusterPage } from "./cluster/cluster-page";
import { InstancesPage } from "./instances/instances-page";
import { NamePage } from "./instances/name-page";
import { InvocationPage } from "./invocation/invocation-page";
import { InvocationsPage } from "./invocations/invocations-page";
import { KafkaPage } from "./kafka/kafka-page";
import { LimitsPage } from "./limits/limits-page";
import { OverviewPage } from "./overview/overview-page";
import { SchedulePage } from "./schedules/schedule-page";
import { SchedulesPage } from "./schedules/schedules-page";
import { ServicePage } from "./service/service-page";
import { ServicesPage } from "./services/services-page";
import { KeysPage } from "./state/keys-page";
import { StatePage } from "./state/state-page";
import { StreamPage } from "./streams/stream-page";
import { StreamsPage } from "./streams/streams-page";
import { SqlPage } from "./sql/sql-page";

export type PageName =
    | "overview"
    | "invocations"
    | "workflows"
    | "objects"
    | "services"
    | "limits"
    | "deployments"
    | "schedules"
    | "cluster"
    | "sql"
    | "state"
    | "instances"
    | "streams";

interface Page {
    path: string;
    /** The link of the navigation that is highlighted, and the title of the tab. */
    name: PageName;
    // `findPage` passes the segments that the path names.
    component: FunctionComponent<any>;
}

export const pages: Page[] = [
    { path: "overview", name: "overview", component: OverviewPage },
    { path: "invocations", name: "invocations", component: InvocationsPage },
    { path: "invocations/:id", name: "invocations", component: InvocationPage },
    { path: "workflows", name: "workflows", component: WorkflowsPage },
    { path: "workflows/:service", name: "workflows", component: WorkflowsPage },
    { path: "objects", name: "objects", component: ObjectsPage },
    { path: "objects/:service", name: "objects", component: ObjectsPage },
    { path: "services", name: "services", component: ServicesPage },
    { path: "services/:service", name: "services", component: ServicePage },
    { path: "services/:service/keys", name: "services", component: ByKeyPage },
    { path: "state/:service", name: "state", component: KeysPage },
    { path: "state/:service/:object", name: "state", component: StatePage },
    { path: "streams/:service", name: "streams", component: StreamsPage },
    { path: "streams/:service/:path", name: "streams", component: StreamPage },
    { path: "deployments", name: "deployments", component: DeploymentsPage },
    { path: "deployments/:id", name: "deployments", component: DeploymentPage },
    { path: "instances", name: "instances", component: InstancesPage },
    { path: "instances/:name", name: "instances", component: NamePage },
    { path: "schedules", name: "schedules", component: SchedulesPage },
    { path: "schedules/:name", name: "schedules", component: SchedulePage },
    { path: "cluster", name: "cluster", component: ClusterPage },
    { path: "limits", name: "limits", component: LimitsPage },
    { path: "kafka", name: "cluster", component: KafkaPage },
    { path: "sql", name: "sql", component: SqlPage },
];

/** The links of the navigation, each with the key that opens it. */
export const navigation: { name: PageName; icon: IconName; key: string }[] = [
    { name: "overview", icon: "overview", key: "1" },
    { name: "invocations", icon: "invocations", key: "2" },
    { name: "workflows", icon: "workflows", key: "w" },
    { name: "objects", icon: "objects", key: "o" },
    { name: "services", icon: "services", key: "3" },
    { name: "deployments", icon: "deployments", key: "4" },
    { name: "schedules", icon: "clock", key: "5" },
    { name: "limits", icon: "filter", key: "l" },
    { name: "cluster", icon: "cluster", key: "6" },
    { name: "sql", icon: "sql", key: "7" },
];

export function findPage(segments: string[]): { page: Page; parameters: Record<string, string> } | null {
    for (const page of pages) {
        const parts = page.path.split("/");
        if (parts.length !== segments.length) continue;
        const parameters: Record<string, string> = {};
        const matches = parts.every((part, index) => {
            const segment = segments[index] ?? "";
            if (part.startsWith(":")) parameters[part.slice(1)] = segment;
            return part.startsWith(":") || part === segment;
        });
        if (matches) return { page, parameters };
    }
    return null;
}
