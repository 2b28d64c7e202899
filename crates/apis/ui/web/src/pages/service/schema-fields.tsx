/** The fields of a form for a JSON Schema. */
import { Button } from "../../components/basics";
import { messages } from "../../i18n";
import { type Draft, type Schema, type Shape, isUntouched, read, resolve, shapeOf } from "./schema";

interface FieldProps {
    /** The whole document, in which references point. */
    root: unknown;
    schema: unknown;
    name: string;
    required: boolean;
    draft: Draft;
    depth?: number;
    /** It is within an optional object that the user has left empty. */
    isUnused?: boolean;
    onChange: (draft: Draft) => void;
}

export function SchemaField(props: FieldProps) {
    const { root, schema, name, required, draft, depth = 0, isUnused = false, onChange } = props;
    const found = resolve(schema, root);
    const shape = shapeOf(found, depth);
    if (shape.kind === "object") {
        const drafts = typeof draft === "object" && !Array.isArray(draft) ? draft : {};
        const fields = shape.fields.map((field) => (
            <SchemaField
                key={field.name}
                {...field}
                root={root}
                draft={drafts[field.name] ?? ""}
                isUnused={isUnused || (!required && isUntouched(schema, root, draft, depth))}
                depth={depth + 1}
                onChange={(changed) => onChange({ ...drafts, [field.name]: changed })}
            />
        ));
        return depth === 0 ? <>{fields}</> : <Group {...{ name, required, found }}>{fields}</Group>;
    }
    if (shape.kind === "list") return <List {...props} found={found} items={shape.items} />;
    return (
        <label class="label schema-field">
            <Name name={name} required={required} />
            <Input
                shape={shape}
                found={found}
                required={required && !isUnused}
                text={String(draft)}
                onChange={onChange}
            />
            {found.description && <small>{String(found.description)}</small>}
        </label>
    );
}

function Name({ name, required }: { name: string; required: boolean }) {
    return (
        <span>
            {name}
            {!required && <span class="muted optional"> {messages.value.service.optional}</span>}
        </span>
    );
}

type GroupProps = { name: string; required: boolean; found: Schema; children: preact.ComponentChildren };

function Group({ name, required, found, children }: GroupProps) {
    return (
        <fieldset class="schema-group">
            <legend>
                <Name name={name} required={required} />
            </legend>
            {found.description && <small>{String(found.description)}</small>}
            {children}
        </fieldset>
    );
}

function List({ root, name, required, draft, depth = 0, onChange, found, items }: FieldProps & GroupPart) {
    const t = messages.value.service;
    const drafts = Array.isArray(draft) ? draft : [];
    const replace = (index: number, changed: Draft[]) => onChange(drafts.toSpliced(index, 1, ...changed));
    return (
        <Group name={name} required={required} found={found}>
            {drafts.map((item, index) => (
                <div key={index} class="schema-item">
                    <SchemaField
                        root={root}
                        schema={items}
                        name={String(index + 1)}
                        required
                        draft={item}
                        depth={depth + 1}
                        onChange={(changed) => replace(index, [changed])}
                    />
                    <Button
                        look="quiet small"
                        icon="close"
                        label={t.removeItem(index + 1)}
                        onClick={() => replace(index, [])}
                    />
                </div>
            ))}
            <Button look="small" onClick={() => onChange([...drafts, read(items, root, undefined, depth + 1)])}>
                {t.addItem}
            </Button>
        </Group>
    );
}

type GroupPart = { found: Schema; items: Schema };

interface InputProps {
    shape: Shape;
    found: Schema;
    required: boolean;
    text: string;
    onChange: (text: string) => void;
}

function Input({ shape, found, required, text, onChange }: InputProps) {
    const [example] = Array.isArray(found.examples) ? found.examples : [];
    const common = {
        class: "field",
        value: text,
        placeholder: example === undefined ? undefined : String(example),
        onInput: (event: { currentTarget: { value: string } }) => onChange(event.currentTarget.value),
    };
    if (shape.kind === "choice") {
        return (
            <select {...common} required={required}>
                {(!required || !shape.choices.includes(text)) && <option value="">–</option>}
                {shape.choices.map((choice) => (
                    <option key={choice} value={choice}>
                        {choice.startsWith('"') ? (JSON.parse(choice) as string) : choice}
                    </option>
                ))}
            </select>
        );
    }
    if (shape.kind === "json") {
        return <textarea {...common} class="field mono" rows={3} spellcheck={false} required={required} />;
    }
    if (shape.kind === "text") return <input {...common} />;
    return <input {...common} inputMode={shape.kind === "integer" ? "numeric" : "decimal"} required={required} />;
}
