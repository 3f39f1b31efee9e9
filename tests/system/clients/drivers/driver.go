// The driver of go-zookeeper. `Driver` in driver.py describes the protocol.
package main

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/go-zookeeper/zk"
)

var (
	client, root = connect()
	acl          = zk.WorldACL(zk.PermAll)
	events       = make(chan string, 100)
	eventNames   = map[zk.EventType]string{
		zk.EventNodeDataChanged: "changed", zk.EventNodeDeleted: "deleted", zk.EventNodeChildrenChanged: "children",
	}
	lock *zk.Lock
)

func main() {
	defer client.Close()
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		op, path, _ := strings.Cut(input.Text(), " ")
		if reply, err := execute(op, strings.TrimSuffix(root+path, "/")); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println(reply)
		}
	}
}

func execute(op, path string) (reply string, err error) {
	var watch <-chan zk.Event
	switch op {
	case "session":
		_, _, err = client.Exists(path)
		return fmt.Sprintf("%x", uint64(client.SessionID())), err
	case "event":
		return <-events, nil
	case "create":
		_, err = client.Create(path, nil, 0, acl)
	case "ephemeral":
		_, err = client.Create(path, nil, zk.FlagEphemeral, acl)
	case "set":
		_, err = client.Set(path, []byte("x"), -1)
	case "delete":
		err = client.Delete(path, -1)
	case "watch", "subscribe":
		_, _, watch, err = client.GetW(path)
	case "watch-children":
		_, _, watch, err = client.ChildrenW(path)
	case "pipeline":
		err = pipeline(path)
	case "lock":
		lock = zk.NewLock(client, path, acl)
		go acquire(path)
	case "unlock":
		err = lock.Unlock()
	default:
		panic(op)
	}

	if watch != nil {
		go func() {
			event := <-watch
			events <- eventNames[event.Type] + " " + strings.TrimPrefix(event.Path, root)
		}()
	}
	return "ok", err
}

// pipeline uses goroutines, since the library has only blocking calls. They share its connection.
func pipeline(path string) (err error) {
	results := make(chan error)
	for i := 0; i < 50; i++ {
		go func() { _, err := client.Set(path, []byte("x"), -1); results <- err }()
		go func() { _, _, err := client.Get(path); results <- err }()
	}
	for i := 0; i < 100; i++ {
		err = errors.Join(err, <-results)
	}
	return err
}

func acquire(path string) {
	if err := lock.Lock(); err != nil {
		events <- "error " + err.Error()
	} else {
		events <- "locked " + strings.TrimPrefix(path, root)
	}
}
