package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/ingress"
)

var (
	ingressURL = cmp.Or(os.Getenv("ABIDE_INGRESS_URL"), "http://localhost:8080")
	adminURL   = cmp.Or(os.Getenv("ABIDE_ADMIN_URL"), "http://localhost:9070")
)

// enqueue starts a task from a web request, and returns its ID.
func enqueue(ctx context.Context, name string, delay time.Duration) (string, error) {
	queue := ingress.ServiceSend[string](ingress.NewClient(ingressURL), "Reports", "build")
	task, err := queue.Send(ctx, name, restate.WithIdempotencyKey(name), restate.WithDelay(delay))
	if err != nil {
		return "", err
	}
	return task.Id(), nil
}

// result waits for a task. A task that has failed keeps that result. After a repair, the failure names the invocation
// that has taken over.
func result(ctx context.Context, id string) (string, error) {
	status, body, err := request(ctx, http.MethodGet, ingressURL+"/restate/attach/"+id, nil)
	if err != nil {
		return "", err
	}
	if status == http.StatusOK {
		var report string
		err := json.Unmarshal(body, &report)
		return report, err
	}
	var failure struct{ RestartedAs string }
	if json.Unmarshal(body, &failure) == nil && failure.RestartedAs != "" {
		return result(ctx, failure.RestartedAs)
	}
	return "", fmt.Errorf("cannot get the result of %s: %s", id, body)
}

// cancel returns false if the task is unknown, or is already being cancelled. A batch skips such a task, so this request
// is safe to repeat.
func cancel(ctx context.Context, id string) (bool, error) {
	batch, err := json.Marshal(map[string][]string{"invocation_ids": {id}})
	if err != nil {
		return false, err
	}
	status, body, err := request(ctx, http.MethodPost, adminURL+"/internal/invocations_batch_operations/cancel", batch)
	if err != nil {
		return false, err
	}
	if status != http.StatusOK {
		return false, fmt.Errorf("cannot cancel %s: %s", id, body)
	}
	var outcome struct{ Succeeded []string }
	err = json.Unmarshal(body, &outcome)
	return len(outcome.Succeeded) > 0, err
}

// request returns the status and the body of the response.
func request(ctx context.Context, method string, url string, body []byte) (int, []byte, error) {
	outgoing, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if body != nil {
		outgoing.Header.Set("content-type", "application/json")
	}
	response, err := http.DefaultClient.Do(outgoing)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	return response.StatusCode, content, err
}
