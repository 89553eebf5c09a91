// Services for cashback, points and parcels that use only the Restate SDK.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net"
	"os"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/server"
)

// spend records a customer's purchase and returns the total spent.
func spend(ctx restate.ObjectContext, amount int64) (int64, error) {
	return increase(ctx, "spent", amount)
}

// payOut pays a tenth of the total into the customer's account in the bank sample. It returns the new balance.
func payOut(ctx restate.ObjectContext, _ restate.Void) (int64, error) {
	spent, err := restate.Get[int64](ctx, "spent")
	if err != nil {
		return 0, err
	}
	if spent < 10 {
		return 0, restate.ToTerminalError(errors.New("nothing to pay out"), restate.WithErrorCode(409))
	}
	restate.Set(ctx, "spent", spent%10)
	return restate.Object[int64](ctx, "Account", restate.Key(ctx), "deposit").Request(spent / 10)
}

// add gives a customer loyalty points and returns the new total.
func add(ctx restate.ObjectContext, points int64) (int64, error) {
	return increase(ctx, "total", points)
}

func total(ctx restate.ObjectSharedContext, _ restate.Void) (int64, error) {
	return restate.Get[int64](ctx, "total")
}

func increase(ctx restate.ObjectContext, name string, amount int64) (int64, error) {
	before, err := restate.Get[int64](ctx, name)
	if err != nil {
		return 0, err
	}
	restate.Set(ctx, name, before+amount)
	return before + amount, nil
}

// ship ships a parcel in three durable steps.
func ship(ctx restate.Context, parcel string) (string, error) {
	steps := []struct{ name, suffix string }{{"pack", " in a box"}, {"label", " with a label"}, {"hand over", ", gone"}}
	for _, step := range steps {
		work := func(restate.RunContext) (string, error) { return parcel + step.suffix, nil }
		done, err := restate.Run(ctx, work, restate.WithName(step.name))
		if err != nil {
			return "", err
		}
		parcel = done
	}
	return parcel, nil
}

func main() {
	cashback := restate.NewObject("Cashback").
		Handler("spend", restate.NewObjectHandler(spend)).
		Handler("payOut", restate.NewObjectHandler(payOut))
	// These handlers have no steps, so they can be turns. Restate's server ignores the metadata.
	points := restate.NewObject("Points", restate.WithMetadata("abide.turn", "true")).
		Handler("add", restate.NewObjectHandler(add)).
		Handler("total", restate.NewObjectSharedHandler(total))
	parcel := restate.NewService("Parcel").Handler("ship", restate.NewServiceHandler(ship))

	address := net.JoinHostPort(cmp.Or(os.Getenv("BIND_IP"), "127.0.0.1"), cmp.Or(os.Getenv("PORT"), "9083"))
	log.Fatal(server.NewRestate().Bind(cashback).Bind(points).Bind(parcel).Start(context.Background(), address))
}
