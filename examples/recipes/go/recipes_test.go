// Run with `abide test --repeat-steps --skip-sleeps -- go test -count=1 ./...`.
package main

import (
	"encoding/json"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"
)

// call returns the status and the decoded result of a handler.
func call[Result any](t *testing.T, target string, input any) (int, Result) {
	var payload []byte
	if input != nil {
		payload, _ = json.Marshal(input)
	}
	status, body, err := request(t.Context(), http.MethodPost, ingressURL+"/"+target, payload)
	if err != nil {
		t.Error(err)
	}
	var result Result
	_ = json.Unmarshal(body, &result)
	return status, result
}

func effects(t *testing.T, word string) []string {
	_, found := call[[]string](t, "Providers/effects", word)
	return found
}

func expect[Value any](t *testing.T, actual Value, expected Value) {
	t.Helper()
	if !reflect.DeepEqual(actual, expected) {
		t.Errorf("got %v, expected %v", actual, expected)
	}
}

func must[Value any](value Value, err error) Value {
	if err != nil {
		panic(err)
	}
	return value
}

func send(t *testing.T, target string, input any) string {
	_, sent := call[struct{ InvocationID string }](t, target+"/send", input)
	return sent.InvocationID
}

func TestACartKeepsConcurrentAdditions(t *testing.T) {
	var additions sync.WaitGroup
	for range 5 {
		additions.Go(func() { call[int](t, "Cart/ada/add", "tea") })
	}
	additions.Wait()
	_, items := call[[]string](t, "Cart/ada/items", nil)
	expect(t, len(items), 5)
	call[any](t, "Cart/ada/clear", nil)
	_, items = call[[]string](t, "Cart/ada/items", nil)
	expect(t, items, []string{})
}

func TestAnOrderShipsAfterOneApprovalWithItsCode(t *testing.T) {
	id := send(t, "Order/approved/run", "approved-street")
	for len(effects(t, "approve approved")) == 0 {
		time.Sleep(10 * time.Millisecond)
	}
	mail := effects(t, "approve approved")[0]
	code := mail[strings.LastIndex(mail, " ")+1:]
	decide := func(answer map[string]any) int {
		status, _ := call[any](t, "Order/approved/decide", answer)
		return status
	}
	expect(t, decide(map[string]any{"code": code, "approved": true}), 200)
	expect(t, decide(map[string]any{"code": code, "approved": false}), 409)
	expect(t, decide(map[string]any{"code": "guess", "approved": true}), 404)
	expect(t, decide(map[string]any{"code": code}), 400)
	expect(t, must(result(t.Context(), id)), "approved")
	expect(t, effects(t, "approved-street"), []string{"ship approved-street"})
}

func TestAnOrderWithoutAnAnswerExpires(t *testing.T) {
	_, decision := call[string](t, "Order/expired/run", "expired-street")
	expect(t, decision, "expired")
	expect(t, effects(t, "expired-street"), []string{})
}

func TestAFailedPurchaseIsUndoneInReverseOrder(t *testing.T) {
	status, _ := call[any](t, "Checkout/buy", Purchase{"blue-cup", "blue-card", "nowhere"})
	expect(t, status, 422)
	expect(t, effects(t, "blue"), []string{"reserve blue-cup", "charge blue-card", "refund blue-card", "release blue-cup"})
}

func TestATaskIsEnqueuedOnceAndCanBeAwaitedOrCancelled(t *testing.T) {
	ctx := t.Context()
	task := must(enqueue(ctx, "sales", 0))
	expect(t, must(enqueue(ctx, "sales", 0)), task)
	expect(t, must(result(ctx, task)), "sales.pdf")
	expect(t, must(result(ctx, must(enqueue(ctx, "costs", time.Second)))), "costs.pdf")
	unwanted := must(enqueue(ctx, "endless", time.Hour))
	expect(t, must(cancel(ctx, unwanted)), true)
	_, err := result(ctx, unwanted)
	expect(t, err != nil, true)
}

func TestTheResultOfARestartedTaskIsThatOfItsSuccessor(t *testing.T) {
	task := send(t, "Checkout/buy", Purchase{})
	_, err := result(t.Context(), task)
	expect(t, strings.Contains(err.Error(), task), true)
	_, body, _ := request(t.Context(), http.MethodPatch, adminURL+"/invocations/"+task+"/restart-as-new", nil)
	var restarted map[string]string
	_ = json.Unmarshal(body, &restarted)
	_, err = result(t.Context(), task)
	expect(t, strings.Contains(err.Error(), "of "+restarted["new_invocation_id"]+":"), true)
}
