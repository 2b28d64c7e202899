/** Replays the journals of its services against a deployment. */
import { useState } from "preact/hooks";
import { Button } from "../../components/basics";
import { JobProgress } from "../../components/job";
import { checkOf, isActive, startCheck } from "../../data/jobs";
import type { Share } from "../../data/traffic";
import { messages } from "../../i18n";

const scopes = ["all", "unfinished", "completed"] as const;

export function CheckCard({ share }: { share: Share }) {
    const t = messages.value.jobs;
    const [scope, setScope] = useState<(typeof scopes)[number]>("all");
    const job = checkOf(share.id).value;
    const services = share.services.map(({ name }) => name);
    return (
        <section class="card" aria-label={t.check}>
            <header class="wrap">
                <h2>{t.check}</h2>
                <div class="row push">
                    <select
                        class="field"
                        aria-label={t.journals}
                        value={scope}
                        disabled={isActive(job)}
                        onChange={(event) => setScope(event.currentTarget.value as typeof scope)}
                    >
                        {scopes.map((value) => (
                            <option key={value} value={value}>
                                {t.scopes[value]}
                            </option>
                        ))}
                    </select>
                    <Button
                        icon="check"
                        disabled={isActive(job)}
                        onClick={() => startCheck(share.id, services, scope === "all" ? undefined : scope)}
                    >
                        {t.startCheck}
                    </Button>
                </div>
            </header>
            <div class="body stack">
                <p class="muted">
                    {t.checkText} {t.checkLimits}
                </p>
                {job && <JobProgress job={job} />}
            </div>
        </section>
    );
}
