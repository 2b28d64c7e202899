/** The controls of forms. They report their value instead of an event. */
import type { InputHTMLAttributes, SelectHTMLAttributes, TextareaHTMLAttributes } from "preact";

interface ValueProps {
    onValue: (value: string) => void;
}

/** `look` has further classes, such as `mono`. */
export function Input({
    look = "",
    onValue,
    ...rest
}: InputHTMLAttributes<HTMLInputElement> & ValueProps & { look?: string }) {
    return <input class={`field ${look}`} onInput={(event) => onValue(event.currentTarget.value)} {...rest} />;
}

/** For code, such as JSON. */
export function TextArea({ onValue, ...rest }: TextareaHTMLAttributes<HTMLTextAreaElement> & ValueProps) {
    return (
        <textarea
            class="field mono"
            spellcheck={false}
            onInput={(event) => onValue(event.currentTarget.value)}
            {...rest}
        />
    );
}

type SelectProps = SelectHTMLAttributes<HTMLSelectElement> &
    ValueProps & {
        choices: string[];
        /** The label of a first choice whose value is empty. */
        any?: string;
        /** The label of a choice, if that is not its value. */
        nameOf?: (choice: string) => string;
    };

export function Select({ choices, any, nameOf, onValue, ...rest }: SelectProps) {
    return (
        <select class="field" onChange={(event) => onValue(event.currentTarget.value)} {...rest}>
            {any && <option value="">{any}</option>}
            {choices.map((choice) => (
                <option key={choice} value={choice}>
                    {nameOf?.(choice) ?? choice}
                </option>
            ))}
        </select>
    );
}

interface CheckboxProps {
    label: string;
    checked: boolean;
    look?: string;
    disabled?: boolean;
    onChange: (checked: boolean) => void;
}

export function Checkbox({ label, checked, look = "", disabled, onChange }: CheckboxProps) {
    return (
        <label class={`row ${look}`}>
            <input
                type="checkbox"
                checked={checked}
                disabled={disabled}
                onChange={(event) => onChange(event.currentTarget.checked)}
            />
            {label}
        </label>
    );
}
