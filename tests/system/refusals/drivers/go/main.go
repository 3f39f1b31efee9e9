// The driver of go-zookeeper. `Library` in clients.py describes the protocol.
package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/go-zookeeper/zk"
)

func main() {
	client, _, err := zk.Connect(os.Args[1:], 30*time.Second)
	if err != nil {
		panic(err)
	}

	for {
		var op, path string
		var size int
		if _, err := fmt.Scanln(&op, &path, &size); err != nil {
			return
		}
		switch result, err := execute(client, op, path, make([]byte, size)); {
		case err == nil:
			fmt.Println(result)
		case errors.Is(err, zk.ErrNoNode):
			fmt.Println(-101)
		default:
			// The library has no names for the codes of refusals.
			fmt.Println(strings.TrimPrefix(err.Error(), "unknown error: "))
		}
	}
}

func execute(client *zk.Conn, op, path string, data []byte) (result int64, err error) {
	acl := zk.WorldACL(zk.PermAll)
	switch op {
	case "create":
		_, err = client.Create(path, data, 0, acl)
	case "set":
		_, err = client.Set(path, data, -1)
	case "multi":
		check := &zk.CheckVersionRequest{Path: "/", Version: -1}
		_, err = client.Multi(check, &zk.CreateRequest{Path: path, Data: data, Acl: acl}, check)
	case "size":
		data, _, err = client.Get(path)
		result = int64(len(data))
	case "session":
		result = client.SessionID()
	default:
		panic(op)
	}
	return result, err
}
