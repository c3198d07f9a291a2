package main

// The workload of `quipu-harness messenger`, with the same input and the same names in its reports.
// Each account and each group is a topic, to which its online users subscribe.

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"strconv"
	"sync"
	"time"
)

const stallTimeout = 10 * time.Second

// model is the output of `quipu-harness model`.
type model struct {
	Online       int // the accounts below this number are connected
	ReceiptBytes int `json:"receipt_bytes"`
	ReadDelayUs  int `json:"read_delay_us"`
	Groups       []struct {
		Online   []int
		Receipts bool
	}
	Messages []route
}

type route struct {
	From, To, Bytes int
	Group           bool // To is an index of model.Groups
}

// A subscriber receives the acks and the deliveries of one user.
type subscriber struct {
	topics    []string
	acked     func()
	delivered func(payload []byte)
}

// A publisher sends a message of one user, and must not wait for the server.
type publisher func(topic string, payload []byte)

type send struct {
	route
	due         time.Duration
	undelivered int
	receipt     bool
}

type messenger struct {
	model
	publishers []publisher
	next       int // the next of model.Messages

	sync.Mutex  // protects the state of the step, which follows
	sends       []send
	firstID     int // of sends[0]
	measureFrom time.Duration
	outstanding int // acks, deliveries, and read receipts that are not due yet
	deliveries  int
	latencies   samples
}

func (r route) topic() string {
	if r.Group {
		return fmt.Sprint("group-", r.To)
	}
	return fmt.Sprint("user-", r.To)
}

// submit publishes a message whose first bytes are its ID.
func (m *messenger) submit(s send) {
	if s.Group {
		s.undelivered = len(m.Groups[s.To].Online)
	} else if s.To < m.Online {
		s.undelivered = 1
	}
	payload := make([]byte, s.Bytes)
	copy(payload, pool[rand.Intn(poolBytes/2):])
	m.Lock()
	binary.LittleEndian.PutUint64(payload, uint64(m.firstID+len(m.sends)))
	m.sends = append(m.sends, s)
	m.outstanding += 1 + s.undelivered
	m.Unlock()
	m.publishers[s.From](s.topic(), payload)
}

func (m *messenger) addOutstanding(n int) int {
	m.Lock()
	defer m.Unlock()
	m.outstanding += n
	return m.outstanding
}

func (m *messenger) delivered(user int, payload []byte) {
	m.Lock()
	index := int(binary.LittleEndian.Uint64(payload)) - m.firstID
	if index < 0 { // from a step that has failed
		m.Unlock()
		return
	}
	s := &m.sends[index]
	s.undelivered--
	if s.undelivered == 0 && !s.receipt && s.due >= m.measureFrom {
		m.latencies.latencies = append(m.latencies.latencies, now()-s.due)
	}
	wanted := !s.receipt && user != s.From
	if wanted {
		m.deliveries++
	}
	wanted = wanted && (!s.Group || m.Groups[s.To].Receipts)
	receipt := send{route: route{From: user, To: s.From, Bytes: m.ReceiptBytes}, receipt: true}
	m.Unlock()
	if !wanted {
		m.addOutstanding(-1)
		return
	}
	m.submit(receipt)
	time.AfterFunc(time.Duration(m.ReadDelayUs)*time.Microsecond, func() {
		m.submit(receipt)
		m.addOutstanding(-1)
	})
}

// drain waits while acks and deliveries keep arriving, and returns the number that did not.
func (m *messenger) drain() int {
	left := m.addOutstanding(0)
	for progress := now(); left != 0 && now() < progress+stallTimeout; {
		time.Sleep(10 * time.Millisecond)
		if n := m.addOutstanding(0); n != left {
			left, progress = n, now()
		}
	}
	return left
}

// step offers a rate, and waits for all acks and deliveries. The warm-up lasts until read receipts
// flow.
func (m *messenger) step(rate float64) map[string]any {
	self := strconv.Itoa(os.Getpid())
	cpu, messages := cpuTime(self), 0
	m.Lock()
	m.firstID += len(m.sends)
	m.sends = make([]send, 0, 4*int(rate)*int(*seconds+1))
	m.outstanding, m.deliveries, m.latencies.latencies = 0, 0, nil
	m.measureFrom = now() + time.Duration(m.ReadDelayUs)*time.Microsecond
	m.Unlock()
	for due := now(); due < m.measureFrom+time.Duration(*seconds)*time.Second; messages++ {
		sleepUntil(due)
		m.submit(send{route: m.Messages[m.next], due: due})
		m.next = (m.next + 1) % len(m.Messages)
		due += time.Duration(rand.ExpFloat64() / rate * float64(time.Second))
	}
	lost := m.drain()
	m.Lock()
	defer m.Unlock()
	report := map[string]any{
		"ok": true, "offered_per_s": rate, "messages": messages,
		"deliveries":      m.deliveries,
		"receipts":        len(m.sends) - messages,
		"delivery_p50_us": m.latencies.percentile("delivery", 50),
		"delivery_p99_us": m.latencies.percentile("delivery", 99),
		"client_cpu_us":   (cpuTime(self) - cpu).Microseconds(),
	}
	if lost != 0 { // an overloaded server rejects or drops messages, which fails only this rate
		log.Printf("%d acks and deliveries did not arrive", lost)
		report["delivery_p99_us"] = timeout.Microseconds()
	}
	return report
}

// runMessenger reads one rate per line from standard input, and prints a report for each.
func runMessenger(path string, connect func([]subscriber, []string) []publisher, servers []string) {
	m := new(messenger)
	text, err := os.ReadFile(path)
	check("read the model", err)
	check("parse the model", json.Unmarshal(text, &m.model))
	users := make([]subscriber, m.Online)
	for i := range users {
		user := i
		users[i] = subscriber{[]string{route{To: user}.topic()},
			func() { m.addOutstanding(-1) },
			func(payload []byte) { m.delivered(user, payload) }}
	}
	for i, group := range m.Groups {
		for _, member := range group.Online {
			users[member].topics = append(users[member].topics,
				route{To: i, Group: true}.topic())
		}
	}
	m.publishers = connect(users, servers)
	out := json.NewEncoder(os.Stdout)
	check("report", out.Encode(map[string]any{"ok": true, "seconds": now().Seconds()}))
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		rate, err := strconv.ParseUint(in.Text(), 10, 32)
		check("parse the rate", err)
		check("report", out.Encode(m.step(float64(rate))))
	}
}
