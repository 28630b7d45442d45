// Hosts that each have their own etcd client, and keep one key on a lease.
//
// A host that loses its lease registers again. For each line of input, the program prints how many
// hosts have had a renewal confirmed since the last line "mark", and how many leases were lost.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	endpoints = flag.String("endpoints", "", "the members, separated by commas")
	hosts     = flag.Int("hosts", 1000, "the number of hosts")
	ttl       = flag.Int64("ttl", 10, "of the leases, in seconds")
	ramp      = flag.Duration("ramp", 3500*time.Millisecond, "the time over which the hosts start")
	ca        = flag.String("ca", "", "the CA's certificate, for TLS")
	user      = flag.String("user", "", "logs in with $ANCHOR_TOKEN as its password")
	losses    atomic.Int64
	starting  = make(chan bool, 100) // limits only the first registrations
)

const timeout, retryPause, maxPause = 5 * time.Second, time.Second, 8 * time.Second

func main() {
	flag.Parse()
	config := clientv3.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop()}
	if *ca != "" {
		certificate, err := os.ReadFile(*ca)
		if err != nil {
			log.Fatal(err)
		}
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(certificate)
		config.Username, config.Password = *user, os.Getenv("ANCHOR_TOKEN")
	}
	confirmed := make([]atomic.Bool, *hosts)
	for i := range confirmed {
		key, isConfirmed := fmt.Sprint("services/hosts/", i), &confirmed[i]
		delay := *ramp * time.Duration(i) / time.Duration(*hosts)
		time.AfterFunc(delay, func() { host(config, key, isConfirmed) })
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		count := 0
		for i := range confirmed {
			if input.Text() == "mark" {
				confirmed[i].Store(false)
			} else if confirmed[i].Load() {
				count++
			}
		}
		fmt.Println(count, losses.Load())
	}
}

func host(config clientv3.Config, key string, isConfirmed *atomic.Bool) {
	starting <- true
	started := sync.OnceFunc(func() { <-starting })
	client, err := clientv3.New(config)
	for ; err != nil; client, err = clientv3.New(config) {
		time.Sleep(retryPause)
	}
	for pause := retryPause; ; pause = min(2*pause, maxPause) {
		// After a broken connection, the old lease client sometimes sends no renewal ever again.
		client.Lease.Close()
		client.Lease = clientv3.NewLease(client)
		if renewals, err := register(client, key); err == nil {
			started()
			for range renewals {
				isConfirmed.Store(true)
			}
			isConfirmed.Store(false)
			losses.Add(1)
			pause = retryPause
		}
		time.Sleep(pause/2 + time.Duration(rand.Int63n(int64(pause/2))))
	}
}

func register(client *clientv3.Client, key string) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	lease, err := client.Grant(ctx, *ttl)
	if err != nil {
		return nil, err
	}
	if _, err = client.Put(ctx, key, "host.internal:8080", clientv3.WithLease(lease.ID)); err != nil {
		return nil, err
	}
	return client.KeepAlive(context.Background(), lease.ID)
}
