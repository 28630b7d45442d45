package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"log"
	"math/rand"
	"strconv"

	"go.etcd.io/etcd/api/mvccpb"
)

const (
	storedPrefix  = "/registry/objects/" // the keys that are loaded before a workload
	writtenPrefix = "/registry/written/"
	stampBytes    = 8
	maxValueBytes = 2 << 20
)

// A value is a stamp, random bytes up to its middle, and repetitive text. The stamp selects the
// random bytes, so any value can be checked. A loaded key's stamp is the key's number.
var (
	noise = randomBytes(16 << 20)
	text  = bytes.Repeat([]byte(`{"status":"Running","ready":1},`), maxValueBytes/16)
)

func randomBytes(size int) []byte {
	data := make([]byte, size)
	rand.New(rand.NewSource(1)).Read(data)
	return data
}

func key(prefix string, number int) string { return fmt.Sprintf("%s%08d", prefix, number) }

func halves(stamp uint64, size int) (random, repetitive []byte) {
	size -= stampBytes
	start := int(stamp * 0x9E3779B97F4A7C15 >> 32 % uint64(len(noise)-maxValueBytes))
	return noise[start : start+size/2], text[:size-size/2]
}

func value(stamp uint64, size int) string {
	random, repetitive := halves(stamp, size)
	return string(binary.BigEndian.AppendUint64(nil, stamp)) + string(random) + string(repetitive)
}

// stampOf checks that a value is intact, and returns its stamp.
func stampOf(kv *mvccpb.KeyValue, size int) uint64 {
	if len(kv.Value) != size {
		log.Fatalf("%s has %d bytes instead of %d", kv.Key, len(kv.Value), size)
	}
	stamp, rest := binary.BigEndian.Uint64(kv.Value), kv.Value[stampBytes:]
	random, repetitive := halves(stamp, size)
	if !bytes.HasPrefix(rest, random) || !bytes.HasSuffix(rest, repetitive) {
		log.Fatalf("%s has a value that was never written", kv.Key)
	}
	return stamp
}

func numberOf(kv *mvccpb.KeyValue, prefix string) int {
	number, err := strconv.Atoi(string(bytes.TrimPrefix(kv.Key, []byte(prefix))))
	if err != nil {
		log.Fatalf("%q is not a key below %s", kv.Key, prefix)
	}
	return number
}

// checkStored checks that a response holds exactly these loaded keys, in order.
func checkStored(kvs []*mvccpb.KeyValue, first, count int) {
	require(len(kvs) == count, "got %d keys from number %d instead of %d", len(kvs), first, count)
	for i, kv := range kvs {
		if numberOf(kv, storedPrefix) != first+i || stampOf(kv, *storedBytes) != uint64(first+i) {
			log.Fatalf("got %s, or another key's value, in place of number %d", kv.Key, first+i)
		}
	}
}

func min(a, b int) int {
	if a < b {
		return a
	}
	return b
}
