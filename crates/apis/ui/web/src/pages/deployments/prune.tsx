/** Removes the deployments that nothing needs, after showing the server's plan. */
import { Button, Note } from "../../components/basics";
import { confirm, toast, useAttempt } from "../../components/dialog";
import { type PrunePlan, planPrune, prune } from "../../data/pruning";
import { messages } from "../../i18n";

/** The plan names its newest deployments, and counts the others. */
const namedDeployments = 8;

export function PruneButton() {
    const t = messages.value.pruning;
    const [busy, attempt] = useAttempt();
    const askAndPrune = async () => {
        const plan = await planPrune();
        const count = plan.deployments.length;
        const isConfirmed = await confirm({
            title: t.title(count),
            text: t.kept(plan.kept),
            details: count > 0 && <Details plan={plan} />,
            action: count > 0 ? messages.value.deployments.remove : null,
            danger: true,
        });
        if (!isConfirmed) return;
        const { removed } = await prune(plan);
        toast(t.removed(removed.length, count));
    };
    return (
        <Button needs="deploy" icon="trash" busy={busy} onClick={() => attempt(askAndPrune)}>
            {t.prune}
        </Button>
    );
}

function Details({ plan }: { plan: PrunePlan }) {
    const t = messages.value.pruning;
    const named = plan.deployments.slice(-namedDeployments).reverse();
    const others = plan.deployments.length - named.length;
    const failures = plan.deployments.reduce((sum, deployment) => sum + deployment.failures, 0);
    return (
        <div class="stack">
            <div>
                {named.map(({ id, address }) => (
                    <div key={id} class="truncate" title={address}>
                        {address}
                    </div>
                ))}
                {others > 0 && <div class="muted">{t.more(others)}</div>}
            </div>
            {(failures > 0 || !plan.failures_complete) && (
                <Note tone="amber">{t.failures(failures, plan.failures_complete)}</Note>
            )}
            {plan.lost_handlers.length > 0 && <Note tone="amber">{t.lostHandlers(plan.lost_handlers.join(", "))}</Note>}
        </div>
    );
}
