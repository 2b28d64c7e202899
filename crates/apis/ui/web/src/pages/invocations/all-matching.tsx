/** Repairs, resumes, cancels or kills all invocations that match the filters. */
import { Button } from "../../components/basics";
import { type Ask, useBulkChange } from "../../components/bulk-change";
import { actionIcons, askBefore, isDangerous } from "../../components/invocation-actions";
import { Menu } from "../../components/menu";
import { type Selection, criteriaFor } from "../../data/invocation-list";
import type { Summary } from "../../data/invocations";
import { maySome } from "../../data/session";
import { messages } from "../../i18n";
import { useFilterNames } from "./filters";

interface AllMatchingProps {
    selection: Selection;
    /** Undefined while they are loaded. */
    rows: Summary[] | undefined;
    /** Whether the rows are all matches. */
    isWhole: boolean;
}

export function AllMatching({ selection, rows, isWhole }: AllMatchingProps) {
    const t = messages.value;
    const { counting, isBlocked, perform } = useBulkChange(JSON.stringify(selection));
    const filters = useFilterNames(selection);
    if (!rows || !maySome("operate", selection)) return null;
    const offer = (action: "repair" | "resume" | "cancel" | "kill-as-failure" | "kill") => {
        const criteria = criteriaFor(selection, action);
        if (!criteria) return [];
        const ask: Ask = (count, details) =>
            askBefore(action, t.invocations.shown(count), {
                details,
                typed: isDangerous(action) ? String(count) : undefined,
            });
        const onSelect = () => {
            const ids = isWhole ? new Set(rows.map(({ id }) => id)) : undefined;
            perform(action, criteria, ask, { ids, count: rows.length, filters });
        };
        return [{ label: t.jobs.all[action], icon: actionIcons[action], danger: isDangerous(action), onSelect }];
    };
    const [resume] = offer("resume");
    // These cannot be undone, so they take one more click.
    const ending = [...offer("cancel"), ...offer("kill-as-failure"), ...offer("kill")];
    const [repair] = offer("repair");
    if (repair)
        return (
            <Button busy={counting !== null} disabled={isBlocked} onClick={repair.onSelect}>
                {repair.label}
            </Button>
        );
    if (ending.length === 0) return null;
    return (
        <div class="row" role="group" aria-label={t.jobs.allMatching}>
            {resume && (
                <Button busy={counting === "resume"} disabled={isBlocked} onClick={resume.onSelect}>
                    {resume.label}
                </Button>
            )}
            <Menu
                icon="more"
                label={t.common.more}
                items={ending}
                busy={counting !== null && counting !== "resume"}
                disabled={isBlocked}
            />
        </div>
    );
}
