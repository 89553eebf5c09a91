// Exercises every operation of the SDK, with the same results as `probe.py`.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"slices"
	"sync/atomic"
	"time"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/server"
)

var name = os.Getenv("NAME")

// The tests call `steps` once per process.
var attempts atomic.Int64

func deposit(ctx restate.ObjectContext) restate.Client[any, int64] {
	return restate.Object[int64](ctx, "Account", restate.Key(ctx), "deposit")
}

// must fails the attempt on an error that no test expects.
func must[T any](value T, err restate.TerminalError) T {
	if err != nil {
		panic(err)
	}
	return value
}

// sortedKeys never returns nil, which would become JSON's null.
func sortedKeys(ctx restate.ObjectContext) []string {
	keys := append([]string{}, must(restate.Keys(ctx))...)
	slices.Sort(keys)
	return keys
}

func state(ctx restate.ObjectContext, _ restate.Void) ([]any, error) {
	restate.Set(ctx, "a", 1)
	restate.Set(ctx, "b", "two")
	both := sortedKeys(ctx)
	a := must(restate.Get[int](ctx, "a"))
	restate.Clear(ctx, "a")
	gone := must(restate.Get[*int](ctx, "a"))
	b := must(restate.Get[string](ctx, "b"))
	restate.ClearAll(ctx)
	return []any{both, a, gone, b, sortedKeys(ctx)}, nil
}

func refuse(ctx restate.ObjectContext, _ restate.Void) (restate.Void, error) {
	restate.Set(ctx, "kept", true)
	return restate.Void{}, restate.ToTerminalError(errors.New("no"), restate.WithErrorCode(418))
}

func kept(ctx restate.ObjectSharedContext, _ restate.Void) (bool, error) {
	return restate.Get[bool](ctx, "kept")
}

func steps(ctx restate.ObjectContext, _ restate.Void) ([]any, error) {
	third := func(restate.RunContext) (int64, error) {
		before := attempts.Add(1) - 1
		if before < 2 {
			return 0, errors.New("not yet")
		}
		return before, nil
	}
	never := func(restate.RunContext) error { return errors.New("never") }
	interval := restate.WithInitialRetryInterval(5 * time.Millisecond)
	done := must(restate.Run(ctx, third, interval))
	if restate.RunVoid(ctx, never, interval, restate.WithMaxRetryAttempts(2)) != nil {
		return []any{done, "given up"}, nil
	}
	return []any{done, "done"}, nil
}

func together(ctx restate.ObjectContext, _ restate.Void) ([]any, error) {
	call := deposit(ctx).RequestFuture(1)
	step := restate.RunAsync(ctx, func(restate.RunContext) (int, error) { return 2, nil })
	sleep := restate.After(ctx, 30*time.Millisecond)
	for _, err := range restate.Wait(ctx, call, step, sleep) {
		if err != nil {
			return nil, err
		}
	}
	all := []any{must(call.Response()), must(step.Result()), "slept"}
	late := restate.After(ctx, 10*time.Minute)
	early := restate.After(ctx, 10*time.Millisecond)
	if must(restate.WaitFirst(ctx, late, early)) == early {
		return []any{all, "early"}, nil
	}
	return []any{all, "late"}, nil
}

func awakeable(ctx restate.ObjectContext, _ restate.Void) (string, error) {
	woken := restate.Awakeable[string](ctx)
	restate.ObjectSend(ctx, name, restate.Key(ctx), "wake").Send(woken.Id())
	return woken.Result()
}

func wake(ctx restate.ObjectSharedContext, id string) (restate.Void, error) {
	restate.ResolveAwakeable(ctx, id, "woken")
	return restate.Void{}, nil
}

func signal(ctx restate.ObjectContext, _ restate.Void) (string, error) {
	return restate.Signal[string](ctx, "go").Result()
}

func calls(ctx restate.ObjectContext, _ restate.Void) ([]any, error) {
	var same []int64
	for range 2 {
		same = append(same, must(deposit(ctx).Request(5, restate.WithIdempotencyKey("once"))))
	}
	sent := deposit(ctx).Send(7, restate.WithDelay(20*time.Millisecond))
	later := must(restate.AttachInvocation[int64](ctx, sent.GetInvocationId()).Response())
	return []any{same, later}, nil
}

func cancelled(ctx restate.ObjectContext, _ restate.Void) (restate.Void, error) {
	err := restate.Sleep(ctx, 10*time.Minute)
	if err != nil {
		restate.Set(ctx, "kept", true)
	}
	return restate.Void{}, err
}

func request(ctx restate.ObjectSharedContext, _ restate.Void) ([]string, error) {
	headers := ctx.Request().Headers
	return []string{headers.Get("x-color"), headers.Get("authorization"), restate.UUID(ctx).String()}, nil
}

func run(ctx restate.WorkflowContext, _ restate.Void) (string, error) {
	return restate.Promise[string](ctx, "word").Result()
}

func open(ctx restate.WorkflowSharedContext, word string) (*string, error) {
	before := must(restate.Promise[*string](ctx, "word").Peek())
	return before, restate.Promise[string](ctx, "word").Resolve(word)
}

func main() {
	timeout, err := time.ParseDuration(os.Getenv("INACTIVITY_MS") + "ms")
	if err != nil {
		log.Fatal(err)
	}
	inactivity := restate.WithInactivityTimeout(timeout)
	probe := restate.NewObject(name, inactivity, restate.WithEnableLazyState(os.Getenv("LAZY") == "1")).
		Handler("state", restate.NewObjectHandler(state)).
		Handler("refuse", restate.NewObjectHandler(refuse)).
		Handler("kept", restate.NewObjectSharedHandler(kept)).
		Handler("steps", restate.NewObjectHandler(steps)).
		Handler("together", restate.NewObjectHandler(together)).
		Handler("awakeable", restate.NewObjectHandler(awakeable)).
		Handler("wake", restate.NewObjectSharedHandler(wake)).
		Handler("signal", restate.NewObjectHandler(signal)).
		Handler("calls", restate.NewObjectHandler(calls)).
		Handler("cancelled", restate.NewObjectHandler(cancelled)).
		Handler("request", restate.NewObjectSharedHandler(request))
	gate := restate.NewWorkflow(name+"Gate", inactivity).
		Handler("run", restate.NewWorkflowHandler(run)).
		Handler("open", restate.NewWorkflowSharedHandler(open))
	endpoint := server.NewRestate().Bind(probe).Bind(gate).WithIdentityV1(os.Getenv("IDENTITY"))
	log.Fatal(endpoint.Start(context.Background(), "127.0.0.1:"+os.Getenv("PORT")))
}
