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
	sync.Mutex
	client     *C.struct_mosquitto
	topic      *C.char
	subscribed bool
	acked      bool
	start      time.Duration // of the message in flight
}

// The callbacks of libmosquitto find their state here.
var (
	mqttLoad     *load
	mqttUsers    [chatUsers]mqttUser
	mqttByClient = map[*C.struct_mosquitto]*mqttUser{}
)

func checkMQTT(operation string, code C.int) {
	if code != C.MOSQ_ERR_SUCCESS {
		check(operation, errors.New(C.GoString(C.mosquitto_strerror(code))))
	}
}

//export onSubscribe
func onSubscribe(client *C.struct_mosquitto, arg unsafe.Pointer, id, n C.int, granted *C.int) {
	mqttByClient[client].subscribed = true
}

//export onPublish
func onPublish(client *C.struct_mosquitto, arg unsafe.Pointer, id C.int) {
	mqttByClient[client].acked = true
}

//export onMessage
func onMessage(client *C.struct_mosquitto, arg unsafe.Pointer, m *C.struct_mosquitto_message) {
	payload := unsafe.Slice((*byte)(m.payload), m.payloadlen)
	mqttLoad.delivered(time.Duration(binary.LittleEndian.Uint64(payload)))
}

func (u *mqttUser) connect(server netip.AddrPort, topic string) {
	u.client, u.topic = C.mosquitto_new(nil, true, nil), C.CString(topic)
	mqttByClient[u.client] = u
	C.mosquitto_int_option(u.client, C.MOSQ_OPT_TCP_NODELAY, 1)
	C.mosquitto_subscribe_callback_set(u.client, (*[0]byte)(C.onSubscribe))
	C.mosquitto_publish_callback_set(u.client, (*[0]byte)(C.onPublish))
	C.mosquitto_message_callback_set(u.client, (*[0]byte)(C.onMessage))
	if *caFile != "" {
		checkMQTT("use TLS", C.mosquitto_tls_set(u.client, C.CString(*caFile), nil, nil, nil, nil))
	}
	checkMQTT("connect to mosquitto", C.mosquitto_connect(u.client,
		C.CString(server.Addr().String()), C.int(server.Port()), keepaliveS))
	checkMQTT("subscribe", C.mosquitto_subscribe(u.client, nil, u.topic, qos))
}

func sendMQTT(sender int, start time.Duration) {
	var payload [bodyBytes]byte
	u, to := &mqttUsers[sender], (sender+1+rand.Intn(chatUsers-1))%chatUsers
	copy(payload[:], body())
	binary.LittleEndian.PutUint64(payload[:], uint64(start))
	u.Lock()
	u.start = start
	checkMQTT("publish", C.mosquitto_publish(u.client, nil, mqttUsers[to].topic, bodyBytes,
		unsafe.Pointer(&payload), qos, false))
	u.Unlock()
}

// pollMQTT never waits for a socket to become writable, because each has one message in flight.
func pollMQTT(epoll int) {
	events := make([]syscall.EpollEvent, 256)
	for {
		n, _ := syscall.EpollWait(epoll, events, -1)
		for i := 0; i < n; i++ {
			u := &mqttUsers[events[i].Fd]
			u.Lock()
			u.acked = false
			checkMQTT("receive", C.mosquitto_loop_read(u.client, 1))
			acked, start := u.acked, u.start
			u.Unlock()
			if acked {
				mqttLoad.acked(int(events[i].Fd), start)
			}
		}
	}
}

// connectMQTT subscribes each user to its own topic. Both directions use QoS 1.
func connectMQTT(l *load, servers []string) driver {
	mqttLoad = l
	runtime.GOMAXPROCS(mqttLoops + 2) // a loop that waits in epoll must not delay the schedule
	C.mosquitto_lib_init()
	for i := range mqttUsers {
		u := &mqttUsers[i]
		u.connect(netip.MustParseAddrPort(servers[0]), fmt.Sprint("inbox/", i))
		for !u.subscribed {
			sleepUntil(now() + 50*time.Microsecond)
			checkMQTT("subscribe", C.mosquitto_loop_write(u.client, 1))
			checkMQTT("subscribe", C.mosquitto_loop_read(u.client, 1))
		}
	}
	for loop := 0; loop < mqttLoops; loop++ {
		epoll, err := syscall.EpollCreate1(0)
		check("create an epoll instance", err)
		for i := loop; i < chatUsers; i += mqttLoops {
			check("poll a socket", syscall.EpollCtl(epoll, syscall.EPOLL_CTL_ADD,
				int(C.mosquitto_socket(mqttUsers[i].client)),
				&syscall.EpollEvent{Events: syscall.EPOLLIN, Fd: int32(i)}))
		}
		go pollMQTT(epoll)
	}
	return driver{senders: chatUsers, depth: 1, chat: true, send: sendMQTT}
}
