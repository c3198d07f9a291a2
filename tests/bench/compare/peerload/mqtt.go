package main

/*
#cgo LDFLAGS: -lmosquitto
#include <mosquitto.h>
extern void onPublish(struct mosquitto *, void *, int);
extern void onMessage(struct mosquitto *, void *, struct mosquitto_message *);
extern void onSubscribe(struct mosquitto *, void *, int, int, int *);
*/
import "C"

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	qos        = 1
	keepaliveS = 3600
	mqttLoops  = 2 // the broker has one thread, so it saturates before these do
)

type mqttUser struct {
	subscriber
	sync.Mutex
	client *C.struct_mosquitto
	// The callbacks run under the lock, so they only record their events.
	subscriptions, acks int
	payloads            [][]byte
}

// The callbacks of libmosquitto find their state here.
var mqttByClient = map[*C.struct_mosquitto]*mqttUser{}

func checkMQTT(operation string, code C.int) {
	if code != C.MOSQ_ERR_SUCCESS {
		check(operation, errors.New(C.GoString(C.mosquitto_strerror(code))))
	}
}

//export onSubscribe
func onSubscribe(client *C.struct_mosquitto, arg unsafe.Pointer, id, n C.int, granted *C.int) {
	mqttByClient[client].subscriptions++
}

//export onPublish
func onPublish(client *C.struct_mosquitto, arg unsafe.Pointer, id C.int) {
	mqttByClient[client].acks++
}

//export onMessage
func onMessage(client *C.struct_mosquitto, arg unsafe.Pointer, m *C.struct_mosquitto_message) {
	u := mqttByClient[client]
	u.payloads = append(u.payloads, C.GoBytes(m.payload, m.payloadlen))
}

func cString(s string) *C.char { return (*C.char)(unsafe.Pointer(&append([]byte(s), 0)[0])) }

func (u *mqttUser) connect(server netip.AddrPort) {
	u.client = C.mosquitto_new(nil, true, nil)
	mqttByClient[u.client] = u
	C.mosquitto_int_option(u.client, C.MOSQ_OPT_TCP_NODELAY, 1)
	C.mosquitto_subscribe_callback_set(u.client, (*[0]byte)(C.onSubscribe))
	C.mosquitto_publish_callback_set(u.client, (*[0]byte)(C.onPublish))
	C.mosquitto_message_callback_set(u.client, (*[0]byte)(C.onMessage))
	if *caFile != "" {
		checkMQTT("use TLS", C.mosquitto_tls_set(u.client, cString(*caFile), nil, nil, nil, nil))
	}
	checkMQTT("connect to mosquitto", C.mosquitto_connect(u.client,
		cString(server.Addr().String()), C.int(server.Port()), keepaliveS))
	for _, topic := range u.topics {
		checkMQTT("subscribe", C.mosquitto_subscribe(u.client, nil, cString(topic), qos))
	}
	for u.subscriptions < len(u.topics) {
		sleepUntil(now() + 50*time.Microsecond)
		checkMQTT("subscribe", C.mosquitto_loop_write(u.client, 1))
		checkMQTT("subscribe", C.mosquitto_loop_read(u.client, 1))
	}
}

func (u *mqttUser) publish(topic string, payload []byte) {
	u.Lock()
	defer u.Unlock()
	checkMQTT("publish", C.mosquitto_publish(u.client, nil, cString(topic), C.int(len(payload)),
		unsafe.Pointer(&payload[0]), qos, false))
}

// pollMQTT never waits for a socket to become writable, because each has few messages in flight.
func pollMQTT(epoll int, users []mqttUser) {
	events := make([]syscall.EpollEvent, 256)
	for {
		n, _ := syscall.EpollWait(epoll, events, -1)
		for i := 0; i < n; i++ {
			u := &users[events[i].Fd]
			u.Lock()
			u.acks, u.payloads = 0, u.payloads[:0]
			checkMQTT("receive", C.mosquitto_loop_read(u.client, 1))
			u.Unlock()
			for _, payload := range u.payloads {
				u.delivered(payload)
			}
			for k := 0; k < u.acks; k++ {
				u.acked()
			}
		}
	}
}

// connectMQTTUsers gives each user a connection. Both directions use QoS 1.
func connectMQTTUsers(subscribers []subscriber, servers []string) []publisher {
	users, publishers := make([]mqttUser, len(subscribers)), make([]publisher, len(subscribers))
	runtime.GOMAXPROCS(mqttLoops + 2) // a loop that waits in epoll must not delay the schedule
	C.mosquitto_lib_init()
	for i := range users {
		users[i].subscriber, publishers[i] = subscribers[i], users[i].publish
		users[i].connect(netip.MustParseAddrPort(servers[0]))
	}
	for loop := 0; loop < mqttLoops; loop++ {
		epoll, err := syscall.EpollCreate1(0)
		check("create an epoll instance", err)
		for i := loop; i < len(users); i += mqttLoops {
			check("poll a socket", syscall.EpollCtl(epoll, syscall.EPOLL_CTL_ADD,
				int(C.mosquitto_socket(users[i].client)),
				&syscall.EpollEvent{Events: syscall.EPOLLIN, Fd: int32(i)}))
		}
		go pollMQTT(epoll, users)
	}
	return publishers
}

// connectMQTT subscribes each user to its own topic, and lets it write to random others.
func connectMQTT(l *load, servers []string) driver {
	var starts [chatUsers]atomic.Int64 // of each user's message in flight
	users := make([]subscriber, chatUsers)
	for i := range users {
		user := i
		users[i] = subscriber{[]string{fmt.Sprint("inbox/", i)},
			func() { l.acked(user, time.Duration(starts[user].Load())) },
			func(payload []byte) { l.delivered(time.Duration(binary.LittleEndian.Uint64(payload))) }}
	}
	publishers := connectMQTTUsers(users, servers)
	return driver{senders: chatUsers, depth: 1, chat: true, send: func(sender int, start time.Duration) {
		payload, to := append([]byte(nil), body()...), (sender+1+rand.Intn(chatUsers-1))%chatUsers
		binary.LittleEndian.PutUint64(payload, uint64(start))
		starts[sender].Store(int64(start))
		publishers[sender](users[to].topics[0], payload)
	}}
}
