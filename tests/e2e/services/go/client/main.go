// Calls the Python sample with the SDK's client, and fails on a wrong result. Takes the ingress's URL and an unused key.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/ingress"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect[T comparable](actual, expected T) {
	if actual != expected {
		log.Panicf("got %v, expected %v", actual, expected)
	}
}

func expectError[E error](_ string, err error) {
	var expected E
	if !errors.As(err, &expected) {
		log.Panicf("got %v, expected %T", err, expected)
	}
}

func main() {
	ctx := context.Background()
	client := ingress.NewClient(os.Args[1], ingress.WithAuthKey(os.Getenv("TOKEN")))
	key := os.Args[2]

	add := ingress.Object[string, int](client, "Basket", key, "add")
	for range 2 {
		expect(must(add.Request(ctx, "lamp", restate.WithIdempotencyKey("first"))), 1)
	}
	first := ingress.ObjectInvocationByIdempotencyKey[int](client, "Basket", key, "add", "first")
	expect(must(first.Output(ctx)), 1)
	sent := must(add.Send(ctx, "rug", restate.WithDelay(10*time.Millisecond), restate.WithIdempotencyKey("second")))
	expect(must(sent.Attach(ctx)), 2)
	expect(must(ingress.Object[int, int](client, "Account", key, "deposit").Request(ctx, 5)), 5)
	expect(must(ingress.Object[restate.Void, int](client, "Account", key, "balance").Request(ctx, restate.Void{})), 5)

	delivery := ingress.WorkflowHandle[string](client, "Delivery", key)
	expectError[*ingress.InvocationNotFoundError](delivery.Output(ctx))
	run := ingress.WorkflowSend[string](client, "Delivery", key, "run")
	expect(must(run.Send(ctx, "Oak Street")).Status(), "Accepted")
	expect(must(run.Send(ctx, "Oak Street")).Status(), "PreviouslyAccepted")
	expectError[*ingress.InvocationNotReadyError](delivery.Output(ctx))
	must(ingress.Workflow[string, restate.Void](client, "Delivery", key, "arrived").Request(ctx, "fine"))
	expect(must(delivery.Attach(ctx)), "Oak Street: fine")
}
