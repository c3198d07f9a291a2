# Shell functions for scripts that start quipud. The caller sets NAME, the prefix of its
# messages.

log() { echo "$NAME: $*" >&2; }
die() { log "$*"; exit 1; }

# Succeeds if a process is listening on HOST:PORT.
port_used() {
	(exec 3<> "/dev/tcp/${1%:*}/${1##*:}") 2>/dev/null
}

# Prints the process that listens on a port, as "pid 123 (quipud)", if it can be determined.
port_holder() {
	command -v ss >/dev/null || return 0
	ss -Hltnp "sport = :${1##*:}" 2>/dev/null |
		sed -n 's/.*users:(("\([^"]*\)",pid=\([0-9]*\).*/pid \2 (\1)/p' |
		sed -n 1p
}

need_port() { # address, how to choose another
	local holder
	port_used "$1" || return 0
	holder=$(port_holder "$1")
	die "$1 is in use${holder:+ by $holder}; stop that process or choose another port: $2"
}

# Returns 0 when the server is ready, 1 if it exits first, and 2 on timeout.
wait_ready() { # pid, address or URL of the gateway, seconds
	local end=$((SECONDS + $3))
	until curl -fksS --noproxy '*' -o /dev/null --max-time 2 \
			"$2/readyz" 2>/dev/null; do
		kill -0 "$1" 2>/dev/null || return 1
		[ "$SECONDS" -lt "$end" ] || return 2
		sleep 0.05
	done
}

# Returns 0 when the process has exited, and 1 on timeout.
wait_exit() { # pid, seconds
	local end=$((SECONDS + $2))
	while kill -0 "$1" 2>/dev/null; do
		[ "$SECONDS" -lt "$end" ] || return 1
		sleep 0.05
	done
}

# Creates the credential of the auditor "demo" unless it is valid, and the trust file. Fails if
# the cluster is not ready for auditors after AUDIT_READY_S.
AUDIT_READY_S=15
create_auditor() { # data directory of a node, directory for the files
	local ctl=("$B/quipuctl" --data "$1") end=$((SECONDS + AUDIT_READY_S))
	mkdir -p "$2"
	until "${ctl[@]}" audit trust >"$2/cluster.trust" 2>/dev/null; do
		[ "$SECONDS" -lt "$end" ] || return 1
		sleep 0.1
	done
	if "${ctl[@]}" auditor list 2>/dev/null | grep -E '^demo +active' >/dev/null; then
		[ ! -s "$2/auditor.credential" ] || return 0
		"${ctl[@]}" auditor revoke demo >/dev/null 2>&1 || true
	fi
	rm -f "$2/auditor.credential" # a restore may have invalidated it
	"${ctl[@]}" auditor grant demo --expires 520w --output "$2/auditor.credential" >/dev/null 2>&1
}

# Prints the commands with which that auditor reads the log.
print_auditor_commands() { # directory of the files, gateway address, Kafka address or nothing
	cat <<END

To replay and verify the message log as an auditor:

    $B/quipu-audit replay --server http://$2 \\
        --credential $1/auditor.credential --trust $1/cluster.trust
END
	[ -n "$3" ] || return 0
	cat <<END

To read it with a Kafka client$(command -v kcat >/dev/null || echo " (first run: sudo apt install kcat)"):

    kcat -b $3 -C -t messages -f '%p %o %k %h\\n' \\
        -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=demo \\
        -X sasl.password=\$(cut -d: -f2 $1/auditor.credential)
END
}

# Prints the last warnings and errors of a log.
print_log_errors() { # log
	{ grep -v -e 'level=info' -e 'level=debug' "$1" || true; } | tail -n 12 >&2
}

# Unsets quipud's environment variables, which would override its configuration file.
unset_settings() {
	local section var
	for section in $(sed -n 's/^SECTION(\([a-z]*\),.*/\1/p' base/server/conf.tbl); do
		for var in $(compgen -v "QUIPU_${section^^}_"); do unset "$var"; done
	done
}
