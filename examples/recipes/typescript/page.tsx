import { useChat } from "@ai-sdk/react";
import { createRoot } from "react-dom/client";
import { openChat } from "./durable-chat.ts";

const chat = await openChat(`${location.pathname}/chat`);
createRoot(document.querySelector("main")!).render(<Chat />);

function Chat() {
  const { messages, sendMessage, status, error } = useChat(chat);
  const isBusy = status === "submitted" || status === "streaming";
  return <form action={(form) => void sendMessage({ text: String(form.get("question")) })}>
    {messages.map(({ id, role, parts, metadata }) => <p key={id} className={role}>
      {parts.map((part) => (part.type === "text" ? part.text : `[${part.type}] `))}
      {metadata?.cut && <em> ({metadata.cut})</em>}
    </p>)}
    <input name="question" aria-label="Question" placeholder="Count to 100" required />
    <button disabled={isBusy}>Ask</button>
    <button disabled={!isBusy} type="button" onClick={chat.cancel}>Stop</button>
    <output>{error?.message}</output>
  </form>;
}
