// The driver of grpc-go. __init__.py describes the commands.
package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"fmt"
	"log"
	"os"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

// rawCodec passes on messages that are already encoded.
type rawCodec struct{}

func (rawCodec) Name() string                        { return "proto" }
func (rawCodec) Marshal(message any) ([]byte, error) { return message.([]byte), nil }
func (rawCodec) Unmarshal(data []byte, message any) error {
	*message.(*[]byte) = data
	return nil
}

func main() {
	var connection *grpc.ClientConn
	cancels := map[string]context.CancelFunc{}
	lines := bufio.NewReaderSize(os.Stdin, 1<<16)
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		words := strings.Split(strings.TrimSpace(line), " ")
		for _, argument := range words[1:] {
			switch words[0] {
			case "connect":
				if connection != nil {
					connection.Close()
				}
				plaintext := grpc.WithTransportCredentials(insecure.NewCredentials())
				connection = must(grpc.NewClient(argument, plaintext))
			case "start":
				fields := strings.Split(argument, ",")
				ctx, cancel := context.WithCancel(context.Background())
				cancels[strings.Clone(fields[0])] = cancel
				go call(ctx, connection, fields[0], fields[1], fields[2])
			case "cancel":
				cancels[argument]()
			}
		}
	}
}

func call(ctx context.Context, connection *grpc.ClientConn, id, path, encoded string) {
	var result []byte
	request := must(base64.StdEncoding.DecodeString(encoded))
	err := connection.Invoke(ctx, path, request, &result, grpc.ForceCodec(rawCodec{}))
	if err != nil {
		result = []byte(status.Convert(err).Message())
	}
	fmt.Println(id, int(status.Code(err)), base64.StdEncoding.EncodeToString(result))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}
