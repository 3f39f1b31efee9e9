// go-zookeeper with an ephemeral node, and a writer that watches it. `Steady` in steady.py describes the protocol.
package main

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"
)

func main() {
	var events, disconnections, stopped atomic.Int32
	count := func(event zk.Event) {
		if event.Type == zk.EventNodeDataChanged {
			events.Add(1)
		} else if event.State == zk.StateDisconnected {
			disconnections.Add(1)
		}
	}

	// The library has no chroot.
	address, root, _ := strings.Cut(os.Args[1], "/")
	path := "/" + root + "/go"
	client, _, err := zk.Connect([]string{address}, 10*time.Second, zk.WithEventCallback(count))
	if err == nil {
		_, err = client.Create(path, nil, zk.FlagEphemeral, zk.WorldACL(zk.PermAll))
	}
	if err != nil {
		panic(err)
	}
	fmt.Println("ready")
	go func() { fmt.Scanln(); stopped.Store(1) }()

	writes, failures := 0, 0
	for ; stopped.Load() == 0; time.Sleep(2 * time.Millisecond) {
		if _, _, _, err = client.GetW(path); err == nil {
			_, err = client.Set(path, []byte("x"), -1)
		}
		if err == nil {
			writes++
		} else {
			failures++
		}
	}

	_, stat, err := client.Get(path)
	if err != nil {
		panic(err)
	}
	fmt.Printf("writes=%d version=%d events=%d failures=%d disconnections=%d intact=1\n",
		writes, stat.Version, events.Load(), failures, disconnections.Load())
}
