package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

var (
	trust      *tls.Config
	token      string
	scheme     = "http://"
	transport  = &http.Transport{MaxIdleConnsPerHost: 32, DialContext: dial}
	httpClient = &http.Client{Transport: transport}

	sharedLock    sync.Mutex
	sharedClients = map[string]*clientv3.Client{}
)

// ethernet marks the context of a request whose connection uses Ethernet's segment size. With the
// 64 KiB segments of loopback, the kernel buffers 4 MiB for each client that does not read, and the
// node would spend seconds on filling these buffers before it could notice a stalled watcher.
type ethernet struct{}

func dial(ctx context.Context, network, address string) (net.Conn, error) {
	var dialer net.Dialer
	if ctx.Value(ethernet{}) != nil {
		dialer.Control = func(_, _ string, socket syscall.RawConn) error {
			return socket.Control(func(fd uintptr) {
				syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460)
			})
		}
	}
	return dialer.DialContext(ctx, network, address)
}

type bearer struct{}

func (bearer) RequireTransportSecurity() bool { return true }

func (bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"token": token}, nil
}

func useTLS(caFile, tokenFile string) {
	trust = &tls.Config{RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM(must(os.ReadFile(caFile)))
	token = strings.TrimSpace(string(must(os.ReadFile(tokenFile))))
	scheme = "https://"
	transport.TLSClientConfig = trust.Clone()
}

// connect returns a client with a new connection to the node.
func connect(node string, options ...grpc.DialOption) *clientv3.Client {
	if token != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer{}))
	}
	quiet := zap.NewProductionConfig() // errors are reported, and retries would flood the log
	quiet.Level.SetLevel(zap.FatalLevel)
	return must(clientv3.New(clientv3.Config{
		Endpoints: []string{scheme + node}, TLS: trust.Clone(), DialOptions: options, LogConfig: &quiet,
	}))
}

// shared returns the one connection to the node that carries puts, ranges, watches and a lease.
func shared(node string) *clientv3.Client {
	sharedLock.Lock()
	defer sharedLock.Unlock()
	if sharedClients[node] == nil {
		sharedClients[node] = connect(node)
	}
	return sharedClients[node]
}

// send makes an HTTP request. Any status other than 200 is an error.
func send(ctx context.Context, method, node, path string, body []byte) (*http.Response, error) {
	request := must(http.NewRequestWithContext(ctx, method, scheme+node+path, bytes.NewReader(body)))
	if method == "GET" {
		request.Header.Set("Accept", "application/x-ndjson")
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := httpClient.Do(request)
	if err != nil || response.StatusCode == http.StatusOK {
		return response, err
	}
	defer response.Body.Close()
	detail, _ := io.ReadAll(io.LimitReader(response.Body, 300))
	return nil, fmt.Errorf("%s: %s", response.Status, bytes.TrimSpace(detail))
}

type object = map[string]any

func post(ctx context.Context, node, path string, body object) (*http.Response, error) {
	return send(ctx, "POST", node, path, must(json.Marshal(body)))
}

// call makes a unary call of etcd's JSON API and decodes the response into result.
func call(ctx context.Context, node, path string, body object, result any) error {
	response, err := post(ctx, node, path, body)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(result)
}

func prefixRange(prefix string) object {
	return object{"key": []byte(prefix), "range_end": []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

// jsonKeyValue is a key in etcd's JSON API.
type jsonKeyValue struct {
	Key, Value []byte
	Revision   int64 `json:"mod_revision,string"`
}

// httpLine is a line of a listing or of a watch in the native HTTP API.
type httpLine struct {
	Key, Value, Encoding string
	Revision             int64
}

func (line httpLine) record() record {
	value := []byte(line.Value)
	if line.Encoding == "base64" {
		value = must(base64.StdEncoding.DecodeString(line.Value))
	}
	return recordOf([]byte(line.Key), value, line.Revision)
}
