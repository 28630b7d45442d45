// The client of the heavy soak profile. It runs jobs and reports; the checks are in Python.
//
//	heavy_client [CA_FILE TOKEN_FILE]
//
// Each line of standard input is a job, and all jobs run concurrently. Each line of standard output
// is a report of one job. The program exits when standard input ends.
package main

import (
	"encoding/json"
	"hash/crc32"
	"log"
	"os"
	"sync"
)

type job struct {
	ID     int
	Kind   string
	API    string   // "grpc", "json" or "http"
	Nodes  []string // the first is used; watchers and leases fail over to the others
	Key    string   // a key or a prefix
	Since  int64    // a watch starts after this revision
	Source string   // the address of a client that leaks
	Count  int
	TTL    int64
	Values map[string]int // sizes by key
}

// record describes one value that was written, listed or delivered to a watcher.
type record struct {
	Key      string `json:"key"`
	Size     int    `json:"size"`
	Checksum uint32 `json:"checksum"`
	Revision int64  `json:"revision"`
	Error    string `json:"error"`
}

type report struct {
	ID      int      `json:"id"`
	Node    string   `json:"node"`
	Records []record `json:"records,omitempty"`
	Error   string   `json:"error"`
}

var kinds = map[string]func(job){
	"put":          put,
	"list":         list,
	"repeated-get": repeatedGet,
	"watch":        watch,
	"stall":        stall,
	"leak-watches": leakWatches,
	"lease":        lease,
}

var output sync.Mutex

func main() {
	if len(os.Args) == 3 {
		useTLS(os.Args[1], os.Args[2])
	}
	for input := json.NewDecoder(os.Stdin); ; {
		var next job
		if input.Decode(&next) != nil {
			return
		}
		go kinds[next.Kind](next)
	}
}

func (j job) report(node string, records []record, err error) {
	line := must(json.Marshal(report{j.ID, node, records, textOf(err)}))
	output.Lock()
	defer output.Unlock()
	must(os.Stdout.Write(append(line, '\n')))
}

func recordOf(key, value []byte, revision int64) record {
	return record{string(key), len(value), crc32.ChecksumIEEE(value), revision, ""}
}

func textOf(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}
