/** Asks where and how to move the invocations of a deployment. */
import { useSignal } from "@preact/signals";
import { useState } from "preact/hooks";
import { Option } from "../../components/dialog";
import { Field, FormDialog } from "../../components/form-dialog";
import { startMove } from "../../data/jobs";
import type { Share } from "../../data/traffic";
import { messages } from "../../i18n";

export function MoveDialog({ from, targets, onClose }: { from: string; targets: Share[]; onClose: () => void }) {
    const t = messages.value.jobs;
    const [to, setTo] = useState((targets.find(({ state }) => state === "current") ?? targets[0])?.id ?? "");
    const dryRun = useSignal(false);
    const resume = useSignal(true);
    const force = useSignal(false);
    const interrupt = useSignal(false);
    // The page shows the progress.
    const start = async () =>
        void startMove(from, to, {
            dryRun: dryRun.value,
            resume: resume.value,
            force: force.value,
            interrupt: interrupt.value,
        });
    return (
        <FormDialog
            title={t.moveTitle}
            action={dryRun.value ? t.startCheck : t.move}
            onClose={onClose}
            onSubmit={start}
        >
            <p class="muted">
                {t.moveText} {t.checkLimits}
            </p>
            <Field label={t.target}>
                <select class="field" value={to} onChange={(event) => setTo(event.currentTarget.value)}>
                    {targets.map(({ id, address, state }) => (
                        <option key={id} value={id}>
                            {address} ({messages.value.deployments.uses[state]})
                        </option>
                    ))}
                </select>
            </Field>
            <div>
                <Option label={t.dryRun} value={dryRun} />
                <Option label={t.resume} value={resume} />
                <Option label={t.interrupt} value={interrupt} />
                <Option label={t.force} value={force} />
            </div>
        </FormDialog>
    );
}
