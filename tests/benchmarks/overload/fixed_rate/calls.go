// Unary gRPC calls directly on HTTP/2. They look like those of grpc-go, which cannot send three
// times a store's capacity from one core.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"strconv"
	"sync"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const defaultWindow, receiveWindow = 65535, 1 << 30

type grpcConnection struct {
	sync.Mutex
	framer        *http2.Framer
	encoder       *hpack.Encoder
	output, block bytes.Buffer
	hasOutput     chan bool
	calls         map[uint32]chan string // each receives its grpc-status
	nextID        uint32
	maxCalls      int
	sendWindow    int
}

func dialGRPC(member, source string) *grpcConnection {
	socket, err := dialer(source).Dial("tcp", member)
	check(err)
	c := &grpcConnection{
		hasOutput: make(chan bool, 1), calls: map[uint32]chan string{},
		nextID: 1, maxCalls: math.MaxInt, sendWindow: defaultWindow,
	}
	c.framer, c.encoder = http2.NewFramer(&c.output, nil), hpack.NewEncoder(&c.block)
	c.output.WriteString(http2.ClientPreface)
	c.framer.WriteSettings()
	c.framer.WriteWindowUpdate(0, receiveWindow)
	c.hasOutput <- true
	go c.write(socket)
	go c.read(socket)
	return c
}

// flush releases the lock, and wakes the writer if there is output.
func (c *grpcConnection) flush() {
	if c.output.Len() > 0 && len(c.hasOutput) == 0 {
		c.hasOutput <- true
	}
	c.Unlock()
}

func (c *grpcConnection) write(socket io.Writer) {
	var data []byte
	for range c.hasOutput {
		c.Lock()
		data = append(data[:0], c.output.Bytes()...)
		c.output.Reset()
		c.Unlock()
		_, err := socket.Write(data)
		check(err)
	}
}

func (c *grpcConnection) read(socket net.Conn) {
	frames := http2.NewFramer(nil, bufio.NewReaderSize(socket, 32<<10))
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	for {
		frame, err := frames.ReadFrame()
		check(err)
		c.Lock()
		c.receive(frame)
		c.flush()
	}
}

func (c *grpcConnection) receive(frame http2.Frame) {
	switch frame := frame.(type) {
	case *http2.MetaHeadersFrame:
		for _, field := range frame.Fields {
			if field.Name == "grpc-status" {
				c.end(frame.StreamID, field.Value)
			}
		}
	case *http2.RSTStreamFrame:
		c.end(frame.StreamID, "reset")
	case *http2.WindowUpdateFrame:
		if frame.StreamID == 0 {
			c.sendWindow += int(frame.Increment)
		}
	case *http2.PingFrame:
		c.framer.WritePing(true, frame.Data)
	case *http2.SettingsFrame:
		if limit, isSet := frame.Value(http2.SettingMaxConcurrentStreams); isSet {
			c.maxCalls = int(limit)
		}
		if !frame.IsAck() {
			c.framer.WriteSettingsAck()
		}
	}
}

func (c *grpcConnection) end(id uint32, status string) {
	if result := c.calls[id]; result != nil {
		delete(c.calls, id)
		result <- status
	}
}

// start returns the ID of a new stream, or 0 if the server's limits allow none.
func (c *grpcConnection) start(method string, data []byte, deadline time.Time, result chan string) uint32 {
	c.Lock()
	defer c.flush()
	if len(c.calls) >= c.maxCalls || len(data) > c.sendWindow {
		return 0
	}
	id := c.nextID
	c.calls[id], c.nextID, c.sendWindow = result, id+2, c.sendWindow-len(data)
	left := strconv.FormatInt(max(1, time.Until(deadline).Microseconds()), 10) + "u"
	c.block.Reset()
	for _, field := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", "/etcdserverpb.KV/" + method},
		{":authority", "store"}, {"content-type", "application/grpc"}, {"user-agent", "fixed-rate"},
		{"te", "trailers"}, {"grpc-timeout", left},
	} {
		c.encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	c.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: c.block.Bytes(), EndHeaders: true})
	c.framer.WriteData(id, true, data)
	return id
}

type message interface{ Marshal() ([]byte, error) }

// call sends a request of the KV service, and cancels it at the context's deadline.
func (c *grpcConnection) call(ctx context.Context, method string, request message) error {
	encoded, err := request.Marshal()
	check(err)
	data := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(encoded))), encoded...)
	deadline, _ := ctx.Deadline()
	result := make(chan string, 1)
	id := c.start(method, data, deadline, result)
	if id == 0 {
		return errUnsent
	}
	select {
	case status := <-result:
		switch status {
		case "0":
			return nil
		case "8": // RESOURCE_EXHAUSTED
			return errRefused
		}
		return errors.New("status " + status)
	case <-ctx.Done():
		c.Lock()
		defer c.flush()
		delete(c.calls, id)
		c.framer.WriteRSTStream(id, http2.ErrCodeCancel)
		return ctx.Err()
	}
}
