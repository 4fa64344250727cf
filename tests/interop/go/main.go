// memberlist-node runs memberlist with the settings of MetalLB 0.12's speakers, for tests.
//
//	memberlist-node -name N -bind 127.0.0.2 [-port P] [-secret S] [-key-length N] [-hashed-key] [ADDRESS:PORT...]
//
// It joins the given addresses and prints events and results as JSON, one object per line. memberlist logs to stderr.
// Commands on stdin, one per line:
//
//	members           list the live members
//	join ADDRESS:PORT join a cluster
//	leave             leave the cluster and exit, like SIGTERM and the end of stdin
package main

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"sort"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
)

type line struct {
	Event   string   `json:"event"`
	Name    string   `json:"name,omitempty"`
	Address string   `json:"address,omitempty"`
	Names   []string `json:"names,omitempty"`
	Reached int      `json:"reached"`
	Error   string   `json:"error,omitempty"`
}

var stdout sync.Mutex

func report(l line) {
	stdout.Lock()
	defer stdout.Unlock()
	text, err := json.Marshal(l)
	if err != nil {
		die(err)
	}
	fmt.Println(string(text))
}

func die(err error) {
	fmt.Fprintln(os.Stderr, "memberlist-node:", err)
	os.Exit(1)
}

type events struct{}

func (events) NotifyJoin(n *memberlist.Node)   { report(line{Event: "join", Name: n.Name, Address: n.Address()}) }
func (events) NotifyLeave(n *memberlist.Node)  { report(line{Event: "leave", Name: n.Name, Address: n.Address()}) }
func (events) NotifyUpdate(n *memberlist.Node) { report(line{Event: "update", Name: n.Name, Address: n.Address()}) }

func join(list *memberlist.Memberlist, addresses []string) {
	reached, err := list.Join(addresses)
	l := line{Event: "joined", Reached: reached}
	if err != nil {
		l.Error = err.Error()
	}
	report(l)
}

func main() {
	name := flag.String("name", "", "the name of the node")
	bind := flag.String("bind", "127.0.0.1", "the address to listen on")
	port := flag.Int("port", 0, "the port to listen on; 0: any")
	secret := flag.String("secret", "", "METALLB_ML_SECRET_KEY; empty: no encryption")
	keyLength := flag.Int("key-length", 16, "16 until MetalLB 0.13, 32 since 0.14")
	hashedKey := flag.Bool("hashed-key", false, "use the SHA-256 of the secret as the key, as in metallb/metallb#3102")
	flag.Parse()

	config := memberlist.DefaultLANConfig()
	config.Name = *name
	config.BindAddr = *bind
	config.BindPort = *port
	config.AdvertisePort = *port
	config.Events = events{}
	if *hashedKey {
		key := sha256.Sum256([]byte(*secret))
		config.SecretKey = key[:]
	} else if *secret != "" {
		// As MetalLB does it: the secret, followed by the hash of an empty string.
		config.SecretKey = sha256.New().Sum([]byte(*secret))[:*keyLength]
	}
	list, err := memberlist.Create(config)
	if err != nil {
		die(err)
	}
	report(line{Event: "up", Name: *name, Address: list.LocalNode().Address()})
	if flag.NArg() > 0 {
		join(list, flag.Args())
	}

	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM)
	commands := make(chan string)
	go func() {
		defer close(commands)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			commands <- in.Text()
		}
	}()
	for running := true; running; {
		select {
		case <-end:
			running = false
		case command, open := <-commands:
			words := strings.Fields(command)
			switch {
			case !open || command == "leave":
				running = false
			case command == "members":
				l := line{Event: "members"}
				for _, member := range list.Members() {
					l.Names = append(l.Names, member.Name)
				}
				sort.Strings(l.Names)
				report(l)
			case len(words) > 1 && words[0] == "join":
				join(list, words[1:])
			default:
				die(fmt.Errorf("unknown command %q", command))
			}
		}
	}
	l := line{Event: "left"}
	if err := list.Leave(time.Second); err != nil {
		l.Error = err.Error()
	}
	if err := list.Shutdown(); err != nil {
		die(err)
	}
	report(l)
}
