package recipes;

import dev.restate.sdk.DurableFuture;
import dev.restate.sdk.SharedWorkflowContext;
import dev.restate.sdk.WorkflowContext;
import dev.restate.sdk.annotation.Shared;
import dev.restate.sdk.annotation.Workflow;
import dev.restate.sdk.common.DurablePromiseKey;
import dev.restate.sdk.common.StateKey;
import dev.restate.sdk.common.TerminalException;
import dev.restate.sdk.springboot.RestateWorkflow;
import java.time.Duration;

/** Ships an order after a person has approved it. */
@RestateWorkflow
public class Order {
  private static final StateKey<String> CODE = StateKey.of("code", String.class);
  private static final DurablePromiseKey<String> DECISION =
      DurablePromiseKey.of("decision", String.class);

  /** What the person sends. A missing {@code approved} is null, and does not count as a refusal. */
  public record Answer(String code, Boolean approved) {}

  /** Returns the decision: approved, rejected or expired. */
  @Workflow
  public String run(WorkflowContext ctx, String address) {
    String id = ctx.random().nextUUID().toString();
    String code = ctx.random().nextUUID().toString();
    ctx.set(CODE, code);
    String text = "please approve " + ctx.key() + " with the code " + code;
    ctx.run("ask for approval", () -> Providers.sendMail(id, text));

    String decision = awaitDecision(ctx);
    if (decision.equals("approved")) {
      ctx.run("ship", () -> Providers.ship(id, address));
    }
    return decision;
  }

  private static String awaitDecision(WorkflowContext ctx) {
    var answer = ctx.promise(DECISION).future();
    var timeout = ctx.timer(Duration.ofDays(3));
    int first = DurableFuture.any(answer, timeout).await();
    if (first == 1) {
      try {
        ctx.promiseHandle(DECISION).resolve("expired");
      } catch (TerminalException error) {
        // An answer that has just arrived wins. Any other error, such as a cancellation, ends the
        // workflow.
        if (!ctx.promise(DECISION).peek().isReady()) {
          throw error;
        }
      }
    }
    return answer.await();
  }

  /** Takes the answer of the person who has got the code. */
  @Shared
  public void decide(SharedWorkflowContext ctx, Answer answer) {
    if (answer == null || answer.code() == null || answer.approved() == null) {
      throw new TerminalException(400, "send a code, and true or false");
    }
    if (!answer.code().equals(ctx.get(CODE).orElse(null))) {
      throw new TerminalException(404, "no order has asked for this answer");
    }
    // A promise is resolved once. A second answer, or one after the timeout, fails with status 409.
    ctx.promiseHandle(DECISION).resolve(answer.approved() ? "approved" : "rejected");
  }

  /** Returns the decision without waiting for it. */
  @Shared
  public String status(SharedWorkflowContext ctx) {
    return ctx.promise(DECISION).peek().orElse("undecided");
  }
}
