/** The choices in the top bar: language, theme, and signing out. */
import { Button } from "../components/basics";
import { Menu } from "../components/menu";
import { session } from "../data/session";
import { messages } from "../i18n";
import { formatDateTime } from "../lib/format";
import { type Language, type Theme, language, theme } from "../lib/preferences";
import { endSession, token } from "../lib/session";

export function LanguageMenu() {
    const names: Record<Language, string> = { en: "English", zh: "中文" };
    const items = (Object.keys(names) as Language[]).map((value) => ({
        label: names[value],
        checked: language.value === value,
        onSelect: () => {
            language.value = value;
        },
    }));
    return <Menu label={messages.value.frame.language} icon="language" items={items} />;
}

export function ThemeMenu() {
    const t = messages.value.frame;
    const icons = { system: "system", light: "sun", dark: "moon" } as const;
    const items = (Object.keys(icons) as Theme[]).map((value) => ({
        label: t.themes[value],
        icon: icons[value],
        checked: theme.value === value,
        onSelect: () => {
            theme.value = value;
        },
    }));
    return <Menu label={t.theme} icon={icons[theme.value]} items={items} />;
}

/** Only a proxy can end a session that it has begun. */
export function Account() {
    const t = messages.value.session;
    const { client, expires_at: end } = session.value ?? {};
    if (!client) return null;
    const description = [t.signedInAs(client), end && t.until(formatDateTime(Date.parse(end)))];
    return (
        <div class="row account">
            <span class="truncate" title={description.filter(Boolean).join(" · ")}>
                {client}
            </span>
            {token.value !== null && (
                <Button look="quiet" icon="output" label={t.signOut} onClick={() => endSession("signed-out")} />
            )}
        </div>
    );
}
