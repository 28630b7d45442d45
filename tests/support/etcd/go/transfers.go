package main

import (
	"context"
	"fmt"
	"strconv"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const accounts, tellers, transfers = 4, 3, 5

func account(number int) string {
	return fmt.Sprint("account/", number%accounts)
}

// transfer moves money between accounts concurrently and checks that the total is constant.
func transfer(ctx context.Context, client *clientv3.Client, _ []string) {
	for number := 0; number < accounts; number++ {
		must(client.Put(ctx, account(number), "100"))
	}
	done := make(chan error)
	for teller := 0; teller < tellers; teller++ {
		go func(teller int) {
			for each := 0; each < transfers; each++ {
				_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
					return move(stm, account(teller+each), account(teller+2*each+1), each)
				}, concurrency.WithAbortContext(ctx))
				done <- err
			}
		}(teller)
	}
	for finished := 0; finished < tellers*transfers; finished++ {
		check(<-done)
		sum := 0
		for _, each := range must(client.Get(ctx, "account/", clientv3.WithPrefix())).Kvs {
			sum += must(strconv.Atoi(string(each.Value)))
		}
		same(sum, 100*accounts)
	}
}

func move(stm concurrency.STM, from, to string, amount int) error {
	for _, change := range []struct {
		name   string
		amount int
	}{{from, -amount}, {to, amount}} {
		has, err := strconv.Atoi(stm.Get(change.name))
		if err != nil {
			return err
		}
		stm.Put(change.name, strconv.Itoa(has+change.amount))
	}
	return nil
}
