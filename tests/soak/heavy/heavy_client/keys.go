package main

import (
	"context"
	"encoding/json"
	"io"
	"math/rand"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	putTimeout  = 30 * time.Second
	readTimeout = 4 * time.Minute
)

// put writes all values concurrently, and reports once all of the puts have returned.
func put(j job) {
	results := make(chan record)
	for key, size := range j.Values {
		go func(key string, value []byte) {
			revision, err := putOne(j.API, j.Nodes[0], key, value)
			result := recordOf([]byte(key), value, revision)
			result.Error = textOf(err)
			results <- result
		}(key, randomValue(size))
	}
	var records []record
	for range j.Values {
		records = append(records, <-results)
	}
	j.report(j.Nodes[0], records, nil)
}

// randomValue returns text if the size is odd, and incompressible bytes otherwise.
func randomValue(size int) []byte {
	value := make([]byte, size)
	rand.New(rand.NewSource(time.Now().UnixNano())).Read(value)
	if size%2 == 1 {
		for i := range value {
			value[i] = ' ' + value[i]%95
		}
	}
	return value
}

func putOne(api, node, key string, value []byte) (int64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), putTimeout)
	defer cancel()
	switch api {
	case "grpc":
		response, err := shared(node).Put(ctx, key, string(value))
		if err != nil {
			return 0, err
		}
		return response.Header.Revision, nil
	case "json":
		var response struct {
			Header struct {
				Revision int64 `json:",string"`
			}
		}
		err := call(ctx, node, "/v3/kv/put", object{"key": []byte(key), "value": value}, &response)
		return response.Header.Revision, err
	default:
		response, err := send(ctx, "PUT", node, "/kv/"+key, value)
		if err != nil {
			return 0, err
		}
		defer response.Body.Close()
		io.Copy(io.Discard, response.Body)
		return strconv.ParseInt(response.Header.Get("X-Revision"), 10, 64)
	}
}

// list reads all keys with a prefix, and their values, in one request.
func list(j job) {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()
	listers := map[string]func(context.Context, string, string) ([]record, error){
		"grpc": listGRPC, "json": listJSON, "http": listHTTP,
	}
	records, err := listers[j.API](ctx, j.Nodes[0], j.Key)
	j.report(j.Nodes[0], records, err)
}

func listGRPC(ctx context.Context, node, prefix string) ([]record, error) {
	response, err := shared(node).Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	return recordsOf(response.Kvs), nil
}

func listJSON(ctx context.Context, node, prefix string) (records []record, err error) {
	var response struct{ Kvs []jsonKeyValue }
	err = call(ctx, node, "/v3/kv/range", prefixRange(prefix), &response)
	for _, each := range response.Kvs {
		records = append(records, recordOf(each.Key, each.Value, each.Revision))
	}
	return records, err
}

func listHTTP(ctx context.Context, node, prefix string) (records []record, err error) {
	response, err := send(ctx, "GET", node, "/kv?prefix="+prefix, nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	for lines := json.NewDecoder(response.Body); ; {
		var line httpLine
		if err := lines.Decode(&line); err == io.EOF {
			return records, nil
		} else if err != nil {
			return records, err
		}
		records = append(records, line.record())
	}
}

// repeatedGet reads one key Count times in one gRPC transaction: a small request, a huge response.
func repeatedGet(j job) {
	ctx, cancel := context.WithTimeout(context.Background(), readTimeout)
	defer cancel()
	gets := make([]clientv3.Op, j.Count)
	for i := range gets {
		gets[i] = clientv3.OpGet(j.Key)
	}
	var records []record
	response, err := shared(j.Nodes[0]).Txn(ctx).Then(gets...).Commit()
	if err == nil {
		for _, each := range response.Responses {
			records = append(records, recordsOf(each.GetResponseRange().Kvs)...)
		}
	}
	j.report(j.Nodes[0], records, err)
}

func recordsOf(found []*mvccpb.KeyValue) (records []record) {
	for _, each := range found {
		records = append(records, recordOf(each.Key, each.Value, each.ModRevision))
	}
	return records
}
