package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/etcdserverpb"
)

const (
	prefix, prefixEnd = "read/", "read0"
	prefixKeys        = 10
	writtenKeys       = 1000
	dialsPerSecond    = 100 // for each client; the generator's core cannot open more connections
)

var (
	value      = strings.Repeat("v", 256)
	errRefused = errors.New("refused")
	errUnsent  = errors.New("no connection or stream")
)

// A sender sends one request, and never retries it.
type sender func(context.Context) error

func randomKey() string { return fmt.Sprintf("written/%d", rand.Intn(writtenKeys)) }

func dialer(source string) *net.Dialer {
	result := &net.Dialer{KeepAlive: -1}
	if source != "" {
		result.LocalAddr = &net.TCPAddr{IP: net.ParseIP(source)}
	}
	return result
}

func grpcSender(member, source string) sender {
	kv := dialGRPC(member, source)
	read := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(prefixEnd)}
	return func(ctx context.Context) (err error) {
		put := &pb.PutRequest{Key: []byte(randomKey()), Value: []byte(value)}
		switch *kind {
		case "put":
			err = kv.call(ctx, "Put", put)
		case "range":
			err = kv.call(ctx, "Range", read)
		case "txn":
			err = kv.call(ctx, "Txn", &pb.TxnRequest{
				Compare: []*pb.Compare{{Key: put.Key, Result: pb.Compare_LESS,
					TargetUnion: &pb.Compare_Version{Version: 1e9}}},
				Success: []*pb.RequestOp{
					{Request: &pb.RequestOp_RequestPut{RequestPut: put}},
					{Request: &pb.RequestOp_RequestRange{RequestRange: read}},
				},
			})
		}
		return err
	}
}

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

func gatewayRequest() (method, path, body string) {
	key := encode(randomKey())
	put := `{"key":"` + key + `","value":"` + encode(value) + `"}`
	read := `{"key":"` + encode(prefix) + `","range_end":"` + encode(prefixEnd) + `"}`
	switch *kind {
	case "put":
		body = put
	case "range":
		body = read
	case "txn":
		body = `{"compare":[{"key":"` + key + `","result":"LESS","version":1000000000}],` +
			`"success":[{"request_put":` + put + `},{"request_range":` + read + `}]}`
	}
	return "POST", "/v3/kv/" + *kind, body
}

// A transaction of anchor's own API cannot read a prefix, so it reads one key.
func nativeRequest() (method, path, body string) {
	key := randomKey()
	switch *kind {
	case "put":
		return "PUT", "/kv/" + key, value
	case "range":
		return "GET", "/kv?prefix=" + prefix, ""
	}
	return "POST", "/txn", `{"if":[{"key":"` + key + `","version":{"<":1000000000}}],` +
		`"then":[{"put":"` + key + `","value":"` + value + `"},{"get":"` + prefix + `0"}]}`
}

type httpConnection struct {
	net.Conn
	reader *bufio.Reader
}

func (c *httpConnection) exchange(method, path, body string) (status int, err error) {
	length := ""
	if body != "" {
		length = fmt.Sprintf("Content-Length: %d\r\n", len(body))
	}
	_, err = fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: store\r\n%s\r\n%s", method, path, length, body)
	if err != nil {
		return 0, err
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return 0, err
	}
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}

// A pool reuses the connection that was used last, as Go's transport and urllib3 do.
type pool struct {
	sync.Mutex
	idle     []*httpConnection
	nextDial time.Time
}

// mayDial allows dialsPerSecond, and a tenth of them at once.
func (p *pool) mayDial() bool {
	p.Lock()
	defer p.Unlock()
	if time.Until(p.nextDial) > time.Second/10 {
		return false
	}
	p.nextDial = time.Now().Add(max(0, time.Until(p.nextDial)) + time.Second/dialsPerSecond)
	return true
}

func (p *pool) add(connection *httpConnection) {
	p.Lock()
	defer p.Unlock()
	p.idle = append(p.idle, connection)
}

func (p *pool) take() (connection *httpConnection) {
	p.Lock()
	defer p.Unlock()
	if last := len(p.idle) - 1; last >= 0 {
		connection, p.idle = p.idle[last], p.idle[:last]
	}
	return connection
}

// An HTTP client opens a connection whenever it has no idle one, and closes one that times out.
// Go's own transport does the same, but cannot open connections fast enough on one core.
func httpSender(member, source string, build func() (string, string, string)) sender {
	var idle pool
	return func(ctx context.Context) error {
		connection := idle.take()
		if connection == nil {
			if !idle.mayDial() {
				return errUnsent
			}
			opened, err := dialer(source).DialContext(ctx, "tcp", member)
			if err != nil {
				return err
			}
			connection = &httpConnection{opened, bufio.NewReaderSize(opened, 2048)}
		}
		deadline, _ := ctx.Deadline()
		connection.SetDeadline(deadline)
		status, err := connection.exchange(build())
		if err != nil {
			connection.Close()
			return err
		}
		idle.add(connection)
		switch status {
		case http.StatusOK:
			return nil
		case http.StatusTooManyRequests, http.StatusServiceUnavailable:
			return errRefused
		}
		return errors.New(http.StatusText(status))
	}
}

// senders returns clients that are spread over the members. The source address may be empty.
func senders(count int, source string) (result []sender) {
	for i := 0; i < count; i++ {
		member := members[i%len(members)]
		switch *api {
		case "grpc":
			result = append(result, grpcSender(member, source))
		case "json":
			result = append(result, httpSender(member, source, gatewayRequest))
		case "http":
			result = append(result, httpSender(member, source, nativeRequest))
		}
	}
	return result
}
