// Command peerload applies the workloads `publish`, `chat` and `messenger` to other servers,
// through their client libraries. Their own load tools cannot follow a fixed schedule, or
// do not count latency from the scheduled time.
//
// The schedule and the names in the result are those of tools/quipu-bench/load.c.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"os"
	"runtime/debug"
	"sort"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

const (
	bodyBytes    = 256
	poolBytes    = 16 << 20
	publishers   = 64
	perPublisher = 16 // messages in flight
	chatUsers    = 1000
	timeout      = 60 * time.Second
)

var (
	servers   = flag.String("servers", "", "comma-separated list of HOST:PORT")
	pids      = flag.String("pids", "", "comma-separated list of the server processes")
	caFile    = flag.String("ca", "", "connect with TLS, and trust this CA")
	seconds   = flag.Int64("seconds", 10, "duration of the measurement")
	warmup    = flag.Int64("warmup", 1000, "milliseconds of load before the measurement")
	rate      = flag.Int64("rate", 0, "messages per second; 0 sends as fast as acks arrive")
	modelFile = flag.String("model", "", "nats, mosquitto: run the messenger workload of this file")
	// These libraries multiplex senders, and their servers are faster with fewer connections.
	shared = flag.Int("connections", 4, "nats, etcd: connections that the senders share")

	epoch      = time.Now()
	pool       = make([]byte, poolBytes+bodyBytes)
	poolOffset atomic.Int64
)

// A driver connects to one kind of server. It passes each message's start time to load.acked, and
// in the chat workload also to load.delivered.
type driver struct {
	senders, depth int
	chat           bool
	send           func(sender int, start time.Duration) // must not wait for the server
}

type samples struct {
	sync.Mutex
	count     atomic.Int64 // includes the messages that are not measured
	latencies []time.Duration
}

type load struct {
	driver
	idle               chan int      // open loop: one entry for each send that a sender may start
	measureFrom        time.Duration // open loop: the end of the warm-up in the schedule
	measuring, stopped atomic.Bool
	sent               atomic.Int64
	acks, deliveries   samples
}

func now() time.Duration { return time.Since(epoch) }

// body reads the pool sequentially, which avoids cache misses.
func body() []byte { return pool[poolOffset.Add(bodyBytes)%poolBytes:][:bodyBytes] }

func check(operation string, err error) {
	if err != nil {
		log.Fatalf("cannot %s: %v", operation, err)
	}
}

// retry repeats an operation until it succeeds, as it does once a new cluster has a leader.
func retry(operation string, attempt func() error) {
	end := now() + timeout
	err := attempt()
	for ; err != nil && now() < end; err = attempt() {
		time.Sleep(10 * time.Millisecond)
	}
	check(operation, err)
}

func tlsConfig() *tls.Config {
	if *caFile == "" {
		return nil
	}
	pem, err := os.ReadFile(*caFile)
	check("read the CA", err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)
	return &tls.Config{RootCAs: roots}
}

// cpuTime sums the CPU time of a comma-separated list of processes; see clock_getcpuclockid(3).
func cpuTime(list string) (sum time.Duration) {
	for _, text := range strings.Split(list, ",") {
		var t syscall.Timespec
		pid, err := strconv.Atoi(text)
		check("parse --pids", err)
		_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, uintptr(^pid<<3|2),
			uintptr(unsafe.Pointer(&t)), 0)
		if errno != 0 {
			check("read the CPU time of process "+text, errno)
		}
		sum += time.Duration(t.Nano())
	}
	return sum
}

func (l *load) start(sender int, start time.Duration) {
	l.sent.Add(1)
	l.send(sender, start)
}

func (l *load) record(s *samples, start time.Duration) {
	if *rate > 0 && start >= l.measureFrom || *rate == 0 && l.measuring.Load() {
		s.Lock()
		s.latencies = append(s.latencies, now()-start)
		s.Unlock()
	}
	s.count.Add(1)
}

func (l *load) acked(sender int, start time.Duration) {
	l.record(&l.acks, start)
	if *rate > 0 {
		l.idle <- sender
	} else if !l.stopped.Load() {
		l.start(sender, now())
	}
}

func (l *load) delivered(start time.Duration) { l.record(&l.deliveries, start) }

// runFor continues the load for ms milliseconds of the schedule that began at origin.
func (l *load) runFor(origin time.Duration, ms int64) {
	if *rate == 0 {
		time.Sleep(time.Duration(ms) * time.Millisecond)
		return
	}
	for n := ms * *rate / 1000; n > 0; n-- {
		due := origin + time.Duration(l.sent.Load()*1000 / *rate)*time.Millisecond
		sleepUntil(due)
		l.start(<-l.idle, due)
	}
}

var timer *os.File
var timerFD uintptr

// sleepUntil uses a timerfd, because time.Sleep can be a millisecond late, and that would count as
// the server's latency.
func sleepUntil(due time.Duration) {
	const clockMonotonic = 1
	if timer == nil {
		timerFD, _, _ = syscall.RawSyscall(syscall.SYS_TIMERFD_CREATE, clockMonotonic,
			syscall.O_NONBLOCK, 0)
		timer = os.NewFile(timerFD, "timer")
	}
	if wait := due - now(); wait > 0 {
		spec := [2]syscall.Timespec{1: syscall.NsecToTimespec(int64(wait))}
		syscall.RawSyscall6(syscall.SYS_TIMERFD_SETTIME, timerFD, 0,
			uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
		_, err := timer.Read(make([]byte, 8))
		check("wait for the timer", err)
	}
}

func (l *load) drain() {
	l.stopped.Store(true)
	retry("complete the run", func() error {
		acks, deliveries, sent := l.acks.count.Load(), l.deliveries.count.Load(), l.sent.Load()
		if acks != sent || l.chat && deliveries != sent {
			return fmt.Errorf("%d sent, %d acknowledged, %d delivered", sent, acks, deliveries)
		}
		return nil
	})
}

func report(name string, value float64) { fmt.Printf("%-28s %.3f\n", name, value) }

// percentile returns microseconds.
func (s *samples) percentile(name string, p int) float64 {
	sorted := s.latencies
	if len(sorted) == 0 {
		log.Fatalf("no %s arrived during the measurement", name)
	}
	sort.Slice(sorted, func(i, k int) bool { return sorted[i] < sorted[k] })
	return float64(sorted[len(sorted)*p/100]) / 1e3
}

func (s *samples) report(name string) {
	for _, p := range []int{50, 99} {
		report(fmt.Sprintf("%s_p%d_us", name, p), s.percentile(name, p))
	}
}

func (l *load) measure() {
	origin, self := now(), strconv.Itoa(os.Getpid())
	l.measureFrom = origin + time.Duration(*warmup)*time.Millisecond
	l.idle = make(chan int, l.senders*l.depth)
	for i := 0; i < cap(l.idle); i++ {
		if *rate > 0 {
			l.idle <- i % l.senders
		} else {
			l.start(i%l.senders, now())
		}
	}
	l.runFor(origin, *warmup)

	begin, serverCPU, ownCPU := now(), cpuTime(*pids), cpuTime(self)
	acks, deliveries := l.acks.count.Load(), l.deliveries.count.Load()
	l.measuring.Store(true)
	l.runFor(origin, *seconds*1000)
	l.measuring.Store(false)
	acks, deliveries = l.acks.count.Load()-acks, l.deliveries.count.Load()-deliveries
	elapsed, serverCPU, ownCPU := now()-begin, cpuTime(*pids)-serverCPU, cpuTime(self)-ownCPU
	l.drain()

	report("acks_per_s", float64(acks)/elapsed.Seconds())
	l.acks.report("ack")
	if l.chat {
		report("delivered_per_s", float64(deliveries)/elapsed.Seconds())
		l.deliveries.report("delivery")
	}
	report("server_cpu_us_per_message", float64(serverCPU)/1e3/float64(acks))
	report("client_cpu_us_per_message", float64(ownCPU)/1e3/float64(acks))
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("peerload: ")
	flag.Parse()
	connect := map[string]func(*load, []string) driver{
		"redis": connectRedis, "nats": connectNATS, "etcd": connectEtcd, "mosquitto": connectMQTT,
	}[flag.Arg(0)]
	connectUsers := map[string]func([]subscriber, []string) []publisher{
		"nats": connectNATSUsers, "mosquitto": connectMQTTUsers,
	}[flag.Arg(0)]
	if connect == nil || *modelFile != "" && connectUsers == nil {
		log.Fatal("usage: peerload OPTION... redis|nats|etcd|mosquitto")
	}
	debug.SetGCPercent(400) // leaves more of the CPU to the servers
	rand.Read(pool)
	if *modelFile != "" {
		runMessenger(*modelFile, connectUsers, strings.Split(*servers, ","))
		return
	}
	l := new(load)
	l.driver = connect(l, strings.Split(*servers, ","))
	l.measure()
}
