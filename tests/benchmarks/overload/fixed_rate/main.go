// A load generator whose clients do not slow down when the store does.
//
// Without -rate, it measures the capacity with clients that wait for each response. With -rate, it
// offers that many requests per second, and then a low rate until the store has recovered. With
// -light-source, it is a light client and the holders of leases. The result is printed as JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	heavyClients, waitingClients = 30, 192
	leases, leaseSeconds         = 30, 10
	lightRate, lowRate           = 20, 300
	maxRecovery                  = 20 * time.Second
)

var (
	endpoints   = flag.String("endpoints", "", "the members, separated by commas")
	api         = flag.String("api", "grpc", "grpc, json or http")
	kind        = flag.String("kind", "put", "put, txn or range")
	rate        = flag.Float64("rate", 0, "requests per second")
	duration    = flag.Duration("duration", 20*time.Second, "how long that rate is offered")
	timeout     = flag.Duration("timeout", time.Second, "when a client gives up")
	lightSource = flag.String("light-source", "", "the address of the light client")
	members     []string
)

// A tally counts the outcomes of requests.
type tally struct {
	sync.WaitGroup
	sent, served, refused atomic.Int64
	failedAt              atomic.Int64 // when the last request that failed was sent
}

func (t *tally) send(request sender) {
	sentAt := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	err := request(ctx)
	if err != errUnsent {
		t.sent.Add(1)
	}
	if err == nil {
		t.served.Add(1)
		return
	}
	if err == errRefused {
		t.refused.Add(1)
	}
	t.failedAt.Store(max(t.failedAt.Load(), sentAt.UnixNano()))
}

// offer starts requests at a fixed rate, and does not wait for them. It reuses idle goroutines,
// because growing a new one's stack would limit the rate.
func (t *tally) offer(clients []sender, perSecond float64, length time.Duration) {
	idle := make(chan sender)
	defer close(idle)
	began := time.Now()
	for count := 0; time.Since(began) < length; time.Sleep(time.Millisecond) {
		for due := int(time.Since(began).Seconds() * perSecond); count < due; count++ {
			t.Add(1)
			select {
			case idle <- clients[count%len(clients)]:
			default:
				go func(request sender) {
					for ; request != nil; request = <-idle {
						t.send(request)
						t.Done()
					}
				}(clients[count%len(clients)])
			}
		}
	}
}

func capacity(clients []sender, length time.Duration) float64 {
	var all tally
	began := time.Now()
	for i := 0; i < waitingClients; i++ {
		all.Add(1)
		go func(request sender) {
			defer all.Done()
			for time.Since(began) < length {
				all.send(request)
			}
		}(clients[i%len(clients)])
	}
	all.Wait()
	return float64(all.served.Load()) / time.Since(began).Seconds()
}

// holdLeases renews leases with etcd's client, and counts those that it reports as lost.
func holdLeases() *atomic.Int64 {
	lost := new(atomic.Int64)
	for i := 0; i < leases; i++ {
		client, err := clientv3.New(clientv3.Config{Endpoints: members, Logger: zap.NewNop()})
		check(err)
		lease, err := client.Grant(context.Background(), leaseSeconds)
		check(err)
		renewals, err := client.KeepAlive(context.Background(), lease.ID)
		check(err)
		go func() {
			for range renewals {
			}
			lost.Add(1)
		}()
	}
	return lost
}

// recovery returns how long requests still fail at the low rate.
func recovery(clients []sender) float64 {
	var low tally
	began := time.Now()
	low.failedAt.Store(began.UnixNano())
	failedAt := func() time.Time { return time.Unix(0, low.failedAt.Load()) }
	for time.Since(failedAt()) < *timeout+time.Second && time.Since(began) < maxRecovery {
		low.offer(clients, lowRate, time.Second/2)
	}
	low.Wait()
	return failedAt().Sub(began).Seconds()
}

// bystanders runs the light client and the holders of leases, and waits for the end of the input.
func bystanders() map[string]float64 {
	var light tally
	lost, clients := holdLeases(), senders(len(members), *lightSource)
	fmt.Println("ready")
	light.offer(clients, lightRate, *duration)
	light.Wait()
	io.Copy(io.Discard, os.Stdin)
	return map[string]float64{
		"light_percent": 100 * float64(light.served.Load()) / float64(light.sent.Load()),
		"leases_lost":   float64(lost.Load()),
	}
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

func overload(clients []sender) map[string]float64 {
	var heavy tally
	before := cpuSeconds()
	heavy.offer(clients, *rate, *duration)
	share := (cpuSeconds() - before) / duration.Seconds()
	recoverySeconds := recovery(clients)
	heavy.Wait()
	return map[string]float64{
		"offered":          float64(heavy.sent.Load()) / duration.Seconds(),
		"served":           float64(heavy.served.Load()) / duration.Seconds(),
		"refused":          float64(heavy.refused.Load()) / duration.Seconds(),
		"recovery_seconds": recoverySeconds,
		"generator_share":  share, // near 1, the clients limit the result
	}
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	members = strings.Split(*endpoints, ",")
	output := json.NewEncoder(os.Stdout)
	if *lightSource != "" {
		check(output.Encode(bystanders()))
		return
	}
	kv := dialGRPC(members[0], "")
	ctx, cancel := context.WithTimeout(context.Background(), maxRecovery)
	defer cancel()
	for i := 0; i < prefixKeys; i++ {
		put := &pb.PutRequest{Key: []byte(fmt.Sprint(prefix, i)), Value: []byte(value)}
		check(kv.call(ctx, "Put", put))
	}
	clients := senders(heavyClients, "")
	capacity(clients, time.Second/2) // to warm up
	if *rate == 0 {
		check(output.Encode(map[string]float64{"capacity": capacity(clients, *duration)}))
	} else {
		check(output.Encode(overload(clients)))
	}
}

func check(err error) {
	if err != nil {
		log.Fatalf("a request failed: %v", err)
	}
}
