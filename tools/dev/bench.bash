# Shared by tools/dev/bench and tools/dev/corpus: creates an empty cluster and runs quipu-bench
# or quipu-harness against it. The caller sets NAME, the prefix of its messages.

B=${B:-build/release}
DIR=${QUIPU_BENCH_DIR:-build/bench}
BASE=${QUIPU_BENCH_PORT:-8280}
SIZE=${QUIPU_CLUSTER_SIZE:-3}
export B QUIPU_CLUSTER_DIR=$DIR QUIPU_BASE_PORT=$BASE QUIPU_CLUSTER_SIZE=$SIZE

# Benchmark accounts exceed the send rate limits and write to non-contacts.
export QUIPU_SENDS_BURST=0 QUIPU_SENDS_NON_CONTACT_BURST=0

. tools/dev/serve.bash

# Servers outlive this shell: they must not inherit its lock.
cluster() { tools/dev/cluster "$@" >/dev/null 9>&-; }

lock() {
	mkdir -p "$(dirname "$DIR")"
	exec 9>"$DIR.lock"
	flock -n 9 || die "another run uses $DIR: wait, or set QUIPU_BENCH_DIR and" \
		"QUIPU_BENCH_PORT"
	# Run copies of the programs, so that a concurrent build cannot affect node restarts.
	mkdir -p "$DIR.bin"
	cp "$B"/quipu{,d,ctl,-bench,-harness,-audit} "$DIR.bin/" ||
		die "cannot copy the programs from $B; run make first"
	B=$DIR.bin
}

UNLIMITED="sends.burst=0 sends.non_contact_burst=0 quota.write_rate=0 quota.storage=0
	quota.request_percent=0 quota.upload_rate=0"

# Starts a new cluster with rate limits and quotas disabled.
cluster_new() {
	local pair
	export QUIPU_CLUSTER_SET=${QUIPU_CLUSTER_SET:-}
	for pair in $UNLIMITED; do # unless the benchmark sets that limit itself
		[[ $QUIPU_CLUSTER_SET == *"${pair%=*}="* ]] || QUIPU_CLUSTER_SET+=" $pair"
	done
	cluster_with_limits
}

cluster_with_limits() {
	[ ! -e "$DIR/ca/ca.key" ] || cluster wipe
	cluster start || die "cannot start the cluster; see the logs in $DIR"
	trap cluster_end EXIT
}

cluster_end() {
	local rc=$?
	trap - EXIT
	if [ $rc -eq 0 ] && [ -z "${KEEP:-}" ]; then
		cluster wipe || true
	else
		cluster stop || true
		log "data and logs are left in $DIR"
	fi
	exit $rc
}

list_of() { # template; prints it once per node with NODE replaced, comma-separated
	local n all=
	for n in $(seq "$SIZE"); do all=$all${all:+,}${1//NODE/$n}; done
	echo "$all"
}

bench() { # command, options
	local gateways= n command=$1 program=quipu-bench
	shift
	"$B/$program" help "$command" >/dev/null 2>&1 || program=quipu-harness
	for n in $(seq "$SIZE"); do
		gateways=$gateways${gateways:+,}127.0.0.1:$((BASE + n))
	done
	"$B/$program" "$command" --gateway "$gateways" \
		--admin "$(list_of "$DIR/NODE/data/admin.sock")" \
		--token-key "$DIR/token.key" --data "$DIR/1/data" "$@"
}

readers() { # command of tools/dev/readers, its arguments
	local n gateways= brokers=
	for n in $(seq "$SIZE"); do
		gateways=$gateways,127.0.0.1:$((BASE + n)) brokers=$brokers,127.0.0.1:$((BASE + 2000 + n))
	done
	tools/dev/readers "$1" "$DIR" "${gateways#,}" "${brokers#,}" "${@:2}"
}

# Sends one request to a node's admin socket and prints the response.
admin() { # node, request
	python3 - "$DIR/$1/data/admin.sock" "$2" <<-'END'
	import socket, sys
	s = socket.socket(socket.AF_UNIX)
	s.settimeout(3)
	s.connect(sys.argv[1])
	s.sendall(sys.argv[2].encode() + b"\n")
	text = b""
	while not text.endswith(b"\n"):
	    more = s.recv(65536)
	    if not more:
	        sys.exit("admin socket: closed")
	    text += more
	print(text.decode(), end="")
	END
}

# Prints the leader of a random shard, or nothing if no leader is known.
random_leader() {
	local n
	for n in $(seq "$SIZE" | shuf); do
		admin "$n" '{"command":"leaders"}' 2>/dev/null | python3 -c '
import json, random, sys
known = [l["leader"] for l in json.load(sys.stdin)["leaders"] if l["leader"]]
print(random.choice(known))' 2>/dev/null && return
	done
}
