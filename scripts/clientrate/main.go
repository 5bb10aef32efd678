// Clientrate prints how many gets or puts per second the Go client completes. It is the peer in
// client/rust/benches/compare.rs, and has the same tasks, keys and documents.
//
//	clientrate URL get|put DURATION
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
)

const tasks, keys = 64, 10_000

type user struct {
	Name string   `idb:"name"`
	Age  uint64   `idb:"age"`
	Tags []string `idb:"tags"`
	Text string   `idb:"text"`
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: clientrate URL get|put DURATION")
	}
	duration, err := time.ParseDuration(os.Args[3])
	must(err)
	ctx := context.Background()
	db, err := client.Dial(ctx, os.Args[1])
	must(err)
	defer db.Close()
	users, put := db.Collection("rust_bench"), os.Args[2] == "put"
	drive(ctx, users, put, duration/5) // warms up
	fmt.Println(drive(ctx, users, put, duration))
}

func drive(ctx context.Context, users *client.Collection, put bool, duration time.Duration) float64 {
	var count atomic.Uint64
	var group sync.WaitGroup
	start := time.Now()
	for range tasks {
		group.Go(func() {
			for time.Since(start) < duration {
				n := count.Add(1)
				key := fmt.Sprintf("user%08d", n*7919%keys)
				var err error
				if put {
					_, err = users.Put(ctx, key, newUser(key, n))
				} else {
					_, err = client.Get[user](ctx, users, key)
				}
				must(err)
			}
		})
	}
	group.Wait()
	return float64(count.Load()) / time.Since(start).Seconds()
}

func newUser(name string, n uint64) *user {
	text := make([]byte, 960)
	for i, x := 0, n; i < len(text); i, x = i+1, x*6364136223846793005+1 {
		text[i] = '0' + byte(x>>58)
	}
	return &user{Name: name, Age: n % 100, Tags: []string{"red", "green", "blue"}, Text: string(text)}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
