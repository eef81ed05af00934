#!/bin/sh
# Changes this node between corosync ("old") and this project's daemon ("new"). `corosyncctl takeover` sends this script
# to each node of the cluster, and gives it the commands at the end of the file. Nothing else needs to be installed.
#
# From `begin` to `finish`, the script also runs as a service, after a reboot as well. It acts only if this node hears
# nothing from `corosyncctl takeover`, and it knows one rule: the daemon with which there is quorum is the right one. So a
# node without quorum tries the other daemon after a while. Both daemons cannot have quorum at the same time, because each
# node votes with the one that it runs. So all nodes arrive at the same daemon, whichever of them dies at whichever step.
set -u
umask 022
export LC_ALL=C DEBIAN_FRONTEND=noninteractive PATH=/usr/sbin:/usr/bin:/sbin:/bin

# Not in the state directory: the daemon must not be able to write what root installs and sources.
workdir=/var/lib/corosync-takeover
kept=/var/lib/corosync-old.deb
lease=/run/corosync-takeover
unit=/etc/systemd/system/corosync-takeover.service
wanted=/etc/systemd/system/multi-user.target.wants/corosync-takeover.service
at_boot=/etc/tmpfiles.d/corosync-takeover.conf

# ---- The state of this node ----

# Whether a version is that of the old or the new package. Only the new one has an epoch.
kind_of() { case $1 in '') ;; *:*) echo new ;; *) echo old ;; esac; }

# The kind of the installed package; nothing if there is none.
installed() {
    version=$(dpkg-query --show --showformat '${db:Status-Status} ${Version}' corosync 2>/dev/null)
    case $version in 'installed '* | triggers-*) kind_of "${version#* }" ;; esac
}

# The kind of the running daemon, whichever package is installed meanwhile; nothing if none runs.
running() {
    pid=$(systemctl show --property MainPID --value corosync)
    [ "${pid:-0}" -ne 0 ] || return 0
    # Read, not run: a compromised daemon chooses what this file is.
    if grep -qsF 'corosync in Rust' "/proc/$pid/exe"; then echo new; else echo old; fi
}

# With addresses: a slow name server must not delay this.
quorum() { timeout 5 corosync-quorumtool -s -i 2>/dev/null; }
is_quorate() { quorum | grep -q '^Quorate: *Yes'; }
# The nodeids of the members, one in a line. Nodeid 0 is a quorum device.
members() { quorum | awk '/^Membership/ { list = 1 } list && $1 ~ /^[1-9][0-9]*$/ { print $1 }'; }
has_pacemaker() { systemctl is-active --quiet pacemaker; }
uptime() { read -r seconds _ </proc/uptime && echo "${seconds%.*}"; }

# ---- Packages ----

# Makes a package of the installed files. Files in /etc belong to the administrator, except for those of this project's
# package: its AppArmor profile, and the setting that keeps needrestart from restarting the daemon.
pack() {
    tree=$workdir/tree own=$workdir/tree/DEBIAN/conffiles
    rm -rf "$tree"
    mkdir -p "$tree/DEBIAN"
    dpkg-query --status corosync |
        awk '/^[^ ]/ { is_state = /^(Status|Conffiles|Config-Version):/ } !is_state' >"$tree/DEBIAN/control"
    for file in $(dpkg-query --control-path corosync); do
        case $file in
            *.preinst | *.postinst | *.prerm | *.postrm | *.triggers) cp "$file" "$tree/DEBIAN/${file##*.}" ;;
        esac
    done
    if [ "$1" = new ]; then
        # A third word marks those that corosync's package has left.
        dpkg-query --show --showformat '${Conffiles}\n' corosync | awk 'NF == 2 { print $1 }' |
            while read -r file; do [ ! -e "$file" ] || echo "$file"; done >"$own"
    fi
    dpkg-query --listfiles corosync | while read -r file; do
        if [ -d "$file" ]; then
            # /lib is a link where /usr is merged. It is no part of a package.
            [ -L "$file" ] || echo "$file"
        else
            case $file in
                /etc/*) ! grep -qsxF -e "$file" "$own" || echo "$file" ;;
                *) [ ! -e "$file" ] || echo "$file" ;;
            esac
        fi
    done | tar --create --no-recursion --files-from - 2>/dev/null | tar --extract --directory "$tree"
    dpkg-deb --build -Zgzip -z1 "$tree" "$workdir/part" >/dev/null && mv "$workdir/part" "$workdir/$1.deb"
    rm -rf "$tree"
}

# Prints the kinds of packages that this node has. Both are needed, also for the way back from a failure.
packages() {
    kind=$(installed)
    [ -z "$kind" ] || [ -e "$workdir/$kind.deb" ] || pack "$kind"
    [ -e "$workdir/old.deb" ] || [ ! -e "$kept" ] || cp "$kept" "$workdir/old.deb"
    for kind in old new; do [ ! -e "$workdir/$kind.deb" ] || echo "$kind"; done
}

# Takes a package from a file of this node.
take() {
    version=$(dpkg-deb --field "$1" Version) || return 1
    [ "$(dpkg-deb --field "$1" Package)" = corosync ] || { echo "$1 is not a package of corosync"; return 1; }
    cp "$1" "$workdir/$(kind_of "$version").deb"
}

# Installs a package, and leaves the running daemon alone.
install() {
    [ "$(installed)" != "$1" ] || return 0
    # The old package would start or restart the daemon.
    systemctl mask --runtime --quiet corosync
    tries=30
    # Without triggers, such as a new index of all manual pages: the cluster may be waiting.
    until dpkg --install --no-triggers --force-downgrade --force-confold "$workdir/$1.deb" >"$workdir/log" 2>&1 </dev/null; do
        tries=$((tries - 1))
        # Another program may be installing packages.
        if ! grep -q ' lock' "$workdir/log" || [ $tries -eq 0 ]; then break; fi
        sleep 1
    done
    systemctl unmask --runtime --quiet corosync
    [ "$(installed)" = "$1" ] || { tail -n 5 "$workdir/log"; return 1; }
}

# ---- Checks ----

# Prints what is wrong ("fault ..."), what an administrator should know ("note ..."), and what must be the same on all nodes
# ("same NAME VALUE"). `check KIND NODES`: whether this node can change to a daemon, in a cluster of so many nodes.
check() {
    if [ -z "$(running)" ]; then
        echo "fault corosync is not running"
    elif ! is_quorate || [ "$(members | wc -l)" -ne "$2" ]; then
        echo "fault not all nodes are members of a quorate cluster, but only: $(members | xargs)"
    elif has_pacemaker && ! wait_idle 10; then
        echo "fault pacemaker is busy, or does not run on all nodes; see crm_mon"
    fi
    # With these settings, both daemons could have quorum.
    case $(quorum | grep '^Flags:') in
        *AllowDownscale*) echo "fault quorum.allow_downscale must be off during the migration" ;;
        *WaitForAll*) ;;
        *2Node*) echo "fault quorum.wait_for_all must be on during the migration, because there are two nodes" ;;
    esac
    if [ -n "$(ls /sys/kernel/dlm 2>/dev/null)" ]; then
        echo "fault dlm has active lockspaces, which end with corosync; stop their users: $(ls -x /sys/kernel/dlm)"
    elif pidof dlm_controld >/dev/null; then
        echo "fault dlm_controld is running, and would fence the nodes that stop first; run systemctl stop dlm, or stop its resource"
    fi
    for directory in /var/lib /usr; do
        free=$(df --output=avail --block-size=1M "$directory" | tail -n 1)
        [ "$free" -ge 100 ] || echo "fault only $((free)) MiB are free in $directory; 100 are needed"
    done
    file=/etc/corosync/corosync.conf
    [ ! -e $file ] || echo "same $file $(common_settings <$file | sha256sum | cut -c 1-16)"
    file=/etc/corosync/authkey
    [ ! -e $file ] || echo "same $file $(sha256sum <$file | cut -c 1-16)"
    # Where this file exists, the new daemon does not read corosync.conf.
    file=/etc/corosync/corosync.toml
    if [ "$1" = new ]; then
        [ ! -e $file ] || echo "same $file exists"
        echo "same corosync_*.deb $(dpkg-deb --field "$workdir/new.deb" Version)"
    elif [ -e $file ]; then
        echo "note corosync reads corosync.conf: what was changed in $file has to be changed there, too"
    fi
    [ "$1" = new ] || for file in /etc/corosync/uidgid.d/*; do
        if [ -f "$file" ] && { [ "${file##*.}" = toml ] || grep -q '^[[:space:]]*may[[:space:]]*:' "$file"; }; then
            echo "fault corosync cannot read $file: move it out of that directory; corosync gives a user all rights or none"
        fi
    done
    plan=$(apt-get --simulate --allow-downgrades install "$workdir/$1.deb" 2>&1) ||
        echo "$plan" | sed -n 's/^ .*Depends: /fault the package needs /p; s/^E: /fault apt: /p'
    echo "$plan" | sed -n 's/^Remv \([^ ]*\).*/fault the package would remove \1/p'
    check_configuration "$1"
}

# Prints what all nodes must have in common in a corosync.conf: no comments, no layout, and nothing that belongs to one node.
# That is its own number and its directories, its log, its users, and the address of its network.
common_settings() {
    awk '
        { gsub(/[ \t\r]+/, " "); sub(/^ /, ""); sub(/ $/, ""); sub(/ ?: ?/, ": "); sub(/ ?[{]/, " {") }
        /^(#|$)/ { next }
        depth == 0 && /[{]/ { is_own = /^(system|logging|uidgid) / }
        /[{]/ { depth++ }
        !is_own && !/^bindnetaddr:/ { print }
        /[}]/ { depth-- }'
}

# With the options of the unit, as the daemon will read it. corosync writes nothing of use about a valid file.
check_configuration() {
    mkdir -p "$workdir/tree"
    dpkg-deb --fsys-tarfile "$workdir/$1.deb" | tar --extract --directory "$workdir/tree" ./usr/sbin/corosync
    # shellcheck source=/dev/null disable=SC2086 # The options are several words.
    if report=$(
        set -a
        if [ -r /etc/default/corosync ]; then . /etc/default/corosync; fi
        "$workdir/tree/usr/sbin/corosync" -t ${COROSYNC_OPTIONS:-} 2>&1
    ); then word=note; else word=fault; fi
    rm -rf "$workdir/tree"
    if [ $word = fault ] || [ "$1" = new ]; then echo "$report" | sed -n "s/^..*/$word &/p"; fi
}

# ---- From one daemon to the other ----

# Stops the daemon and all services that need it, and starts the other daemon with the same services. If that one runs
# already, it keeps running.
swap() {
    if [ "$(running)" = "$1" ]; then
        install "$1"
        return
    fi
    keep_attributes
    systemctl stop corosync
    [ ! -e "$workdir/attributes.kept" ] || mv "$workdir/attributes.kept" "$workdir/attributes"
    install "$1"
    status=$?
    # Each daemon would take the other one's number of the ring for its own.
    rm -f "$state"/ringid_* "$state"/votes_*
    # shellcheck disable=SC2086 # These are several units.
    systemctl reset-failed corosync $services 2>/dev/null
    # Without waiting: a daemon may wait for its address, or for the other nodes.
    # shellcheck disable=SC2086
    systemctl start --no-block corosync $services
    return $status
}

# Pacemaker forgets a node's attributes when it stops there: failures of resources, and scores that agents have set.
# Without them, it might move resources as soon as the maintenance ends.
keep_attributes() {
    has_pacemaker && [ ! -e "$workdir/attributes" ] || return 0
    timeout 10 cibadmin --query --local --xpath "//node_state[@uname='$(crm_node --name)']/transient_attributes" |
        sed -n 's/.*<nvpair id="[^"]*" name="\([^"]*\)" value="\([^"]*\)".*/\1 \2/p' |
        grep -v -e '^#' -e '^shutdown ' -e '^terminate ' >"$workdir/attributes.kept"
}

# Restores them as soon as this node has joined pacemaker's cluster again, which would remove earlier ones. Fails until then.
restore_attributes() {
    [ -e "$workdir/attributes" ] || return 0
    name=$(timeout 2 crm_node --name 2>/dev/null) && [ -n "$name" ] || return 1
    timeout 2 cibadmin --query --local --xpath "//node_state[@uname='$name'][@join='member']" --node-path 2>/dev/null |
        grep -q node_state || return 1
    # `state` and `follow` may do this at the same time.
    values=$(cat "$workdir/attributes" 2>/dev/null)
    while read -r name value; do
        [ -z "$name" ] || timeout 2 attrd_updater --name "$name" --update "$value" || return 1
    done <<-END
	$values
	END
    rm -f "$workdir/attributes"
}

# ---- Pacemaker and Proxmox' HA manager: one node acts for all ----

# Status 105 means that there is no such setting.
setting() { timeout 10 crm_attribute --query --quiet --name "$1" 2>/dev/null; }
# The value of a setting; nothing if there is none. Fails if pacemaker does not answer.
value_of() { setting "$1" || [ $? -eq 105 ]; }
set_to() {
    if [ -n "$2" ]; then set -- "$1" --update "$2"; else set -- "$1" --delete; fi
    timeout 10 crm_attribute --name "$@" >/dev/null || { echo "pacemaker has not changed its setting $1"; return 1; }
}

# Whether pacemaker runs on all members and has nothing to do. `is_idle SECONDS`: how long to wait for the answer.
is_idle() {
    joined=$(timeout 10 cibadmin --query --local --xpath "//node_state[@join='member']" --node-path 2>/dev/null | wc -l)
    [ "$joined" -ge "$(members | wc -l)" ] || return 1
    # This question is never answered if the node that leads pacemaker has just died.
    leader=$(timeout "$1" crmadmin --dc_lookup 2>/dev/null) && leader=${leader##*: } &&
        timeout 2 crmadmin --status "${leader%% *}" 2>/dev/null | grep -q S_IDLE
}

wait_idle() {
    begun=$(uptime) waited=0
    # A slow machine gets more time for its answer, and the others lose none.
    until is_idle $((1 + waited / 5)); do
        waited=$(($(uptime) - begun))
        [ $waited -lt "$1" ] || { echo "pacemaker is still busy after $1 s"; return 1; }
        sleep 0.2
    done
}

# Resources keep running unmanaged. The cluster's own configuration keeps the previous settings, so each node can
# restore them.
maintain() {
    if command -v ha-manager >/dev/null; then disarm || return 1; fi
    has_pacemaker || return 0
    before=$(value_of corosync-takeover) && mode=$(value_of maintenance-mode) && delay=$(value_of dc-deadtime) ||
        { echo "pacemaker does not answer"; return 1; }
    if [ -z "$before" ]; then set_to corosync-takeover "$mode/$delay" || return 1; fi
    # After a start, pacemaker waits so long for other nodes.
    set_to dc-deadtime 1s && wait_idle 30 && set_to maintenance-mode true || return 1
    wait_idle 30 && echo "pacemaker is in maintenance mode: resources keep running unmanaged"
}

# Whether the daemon may stop now. If `corosyncctl takeover` pauses for some seconds, the nodes end the maintenance by
# themselves, and pacemaker would stop its resources together with the daemon.
confirm() {
    if has_pacemaker && [ "$(setting maintenance-mode)" != true ]; then
        echo "pacemaker has left the maintenance mode in the meantime"
        return 1
    fi
}

supervise() {
    if [ -e "$armed" ]; then
        ha-manager crm-command arm-ha && rm "$armed" || return 1
        echo "the HA manager is armed again"
    fi
    # Pacemaker may still be starting. If it did not run before, there is nothing to restore.
    case $services in *pacemaker*) ;; *) return 0 ;; esac
    before=$(setting corosync-takeover)
    case $? in
        0) ;;
        # Another node has been faster.
        105) return 0 ;;
        *)
            if is_led; then echo "pacemaker does not answer"; fi
            return 1
            ;;
    esac
    wait_idle 30 || return 1
    # This one first, and alone: each change delays what pacemaker does next.
    set_to maintenance-mode "${before%/*}" || return 1
    wait_idle 30
    # The last one, because nothing is restored without it.
    set_to dc-deadtime "${before#*/}" && set_to corosync-takeover '' || return 1
    echo "pacemaker's settings are restored, and it manages the resources again"
}

# A file that Proxmox copies to all nodes.
armed=/etc/pve/corosync-takeover
# Armed nodes reset themselves when they have had no quorum for a minute. Versions that cannot be disarmed do not show this
# state, and a minute is enough for a takeover without failures.
disarm() {
    ha-manager status | grep -q '^fencing armed' || return 0
    touch "$armed" && ha-manager crm-command disarm-ha freeze || return 1
    end=$(($(uptime) + 60))
    until ha-manager status | grep -q '^fencing disarmed'; do
        [ "$(uptime)" -lt $end ] || { echo "the HA manager is still armed after 60 s"; return 1; }
        sleep 1
    done
    echo "the HA manager is disarmed: guests keep running unmanaged"
}

# ---- The beginning and the end ----

begin() {
    if [ ! -e "$workdir/plan" ]; then
        services=
        for service in $(systemctl show --property RequiredBy --property BoundBy --property ConsistsOf --value corosync); do
            # Some, such as sbd, start with corosync and never on request.
            if systemctl is-active --quiet "$service" &&
                [ "$(systemctl show --property RefuseManualStart --value "$service")" = no ]; then
                services="$services $service"
            fi
        done
        state=$(corosync-cmapctl -g system.state_dir 2>/dev/null | sed -n 's/.* = //p')
        # It comes from the daemon, and the plan is sourced.
        case $state in *[!A-Za-z0-9_./@+-]*)
            echo "system.state_dir has other characters than letters, digits and _./@+-: move it first"
            return 1
            ;;
        esac
        printf 'services="%s"\nstate="%s"\nnodes=%s\n' "$services" "${state:-/var/lib/corosync}" "$1" >"$workdir/part"
        mv "$workdir/part" "$workdir/plan"
    fi
    # A node that restarts in the middle may find the other daemon's number of the ring.
    sed -n 's/^state="\(.*\)"/r! \1\/ringid_*/p' "$workdir/plan" >"$at_boot"
    cat >"$unit" <<-END
	[Unit]
	Description=Finish or roll back a corosync takeover
	Documentation=man:corosyncctl(8)
	After=corosync.service pacemaker.service
	ConditionPathExists=$workdir/plan

	[Service]
	ExecStart=/bin/sh $workdir/agent follow

	[Install]
	WantedBy=multi-user.target
	END
    systemctl enable --quiet corosync-takeover
    sync
    systemctl restart corosync-takeover
}

# `finish KIND`: this node stays with that daemon.
finish() {
    kind=$(running)
    [ "${kind:-$1}" = "$1" ] || { echo "the $kind daemon runs"; return 1; }
    install "$1" || return 1
    dpkg --triggers-only --pending >/dev/null 2>&1
    if [ "$1" = new ]; then mv "$workdir/old.deb" "$kept"; else rm -f "$kept"; fi
    # If this node loses its power from here on, the next boot removes the rest.
    printf 'R! %s\nr! %s\nr! %s\nr! %s\n' "$workdir" "$wanted" "$unit" "$at_boot" >"$at_boot"
    systemctl disable --quiet corosync-takeover
    # The service ends when its plan is gone.
    rm -rf "$unit" "$workdir"
    rm -f "$at_boot"
    systemctl daemon-reload
}

# ---- Who leads this node ----

# The lease of `corosyncctl takeover` has the time of its last word, and the process that serves it here.
is_led() { read -r time _ 2>/dev/null <"$lease" && [ $(($(uptime) - time)) -le 4 ]; }
renew() { echo "$(uptime) $$" >"$lease.part" && mv "$lease.part" "$lease"; }

# Serves one connection. Each line renews the lease. A line with words is a command; its output ends with "= STATUS".
attend() {
    tries=30
    while is_led; do
        tries=$((tries - 1))
        [ $tries -gt 0 ] || { rm "$0"; echo "another takeover is under way"; exit 1; }
        sleep 0.2
    done
    renew
    # Ctrl-C ends `corosyncctl`, and then this connection.
    trap '' HUP INT
    mkdir -p "$workdir"
    mv "$0" "$workdir/agent"
    while read -r line; do
        renew
        # shellcheck disable=SC2086 # A line has several words.
        case $line in
            '') ;;
            receive*)
                set -- $line
                head -c "$3" | base64 --decode >"$workdir/part" && mv "$workdir/part" "$workdir/$2.deb"
                echo "= $?"
                ;;
            *) { sh "$workdir/agent" $line 2>&1; echo "= $?"; } & ;;
        esac
    done
    # Nothing stays behind after a check.
    if [ ! -e "$workdir/plan" ] && grep -q " $$\$" "$lease"; then
        rm -rf "$workdir"
        rm "$lease"
    fi
}

follow() {
    # Seconds since boot: when this node was led for the last time, and since when it has had quorum, or none.
    led=$(uptime) quorate='' alone='' patience=15 process=''
    while [ -e "$workdir/plan" ]; do
        sleep 0.5
        restore_attributes
        now=$(uptime)
        # With another daemon, all nodes have to come together anew.
        before=$process
        process=$(systemctl show --property MainPID --value corosync)
        [ "$process" = "$before" ] || quorate=''
        # Quorum counts from its beginning, also while this node is led: the resources wait for their supervision.
        if is_quorate; then
            quorate=${quorate:-$now} alone=''
        else
            quorate=''
            # A daemon that an administrator has stopped stays so.
            if [ "$(systemctl is-active corosync)" = inactive ]; then alone=''; else alone=${alone:-$now}; fi
        fi
        if is_led; then
            led=$now alone=''
        elif [ -n "$quorate" ]; then
            # The end of the maintenance fences nodes that are missing. They get some seconds to come.
            [ $((now - quorate)) -ge 4 ] || [ "$(members | wc -l)" -eq "$nodes" ] || continue
            exclusively supervise || continue
            # Until then, another `corosyncctl takeover` may decide otherwise.
            if [ $((now - led)) -ge 60 ] && [ $((now - quorate)) -ge 60 ]; then exclusively finish "$(running)"; fi
        elif [ -n "$alone" ] && [ $((now - alone)) -ge $patience ]; then
            exclusively try_other
            # Nodes that change at different times have to meet: they stay longer with the old daemon.
            alone='' patience=15
            if [ "$(installed)" = old ]; then patience=45; fi
        fi
    done
}

try_other() {
    if is_led || is_quorate; then return; fi
    kind=$(running)
    if [ "${kind:-$(installed)}" = old ]; then other=new; else other=old; fi
    echo "no quorum: trying the $other daemon"
    swap $other
}

exclusively() {
    (
        flock 9
        "$@"
    ) 9>"$lease.lock"
}

# What `begin` has found here: the services that need the daemon, the directory with its state, and the number of nodes.
services='' state='' nodes=0
# shellcheck source=/dev/null
if [ -e "$workdir/plan" ]; then . "$workdir/plan"; fi
command=$1
shift
case $command in
    begin | install | swap | maintain | supervise | finish)
        # A step that has started continues if the connection is lost.
        trap '' HUP INT PIPE TERM
        exclusively "$command" "$@"
        ;;
    attend | follow | packages | take | check | confirm) "$command" "$@" ;;
    send) base64 --wrap 0 "$workdir/$1.deb" && echo ;;
    # Nodeid, name and host of each node, this one first.
    nodes)
        if ! command -v dpkg >/dev/null; then
            echo "this needs dpkg; migrating-from-corosync.md describes the manual migration"
            exit 1
        fi
        own=$(quorum | sed -n 's/^Node ID: *//p')
        corosync-cmapctl nodelist. 2>/dev/null |
            sed -n 's/^nodelist\.node\.\([0-9]*\)\.\([a-z0-9_]*\) .* = /\1 \2 /p' |
            awk -v own="$own" '
                $2 == "nodeid" { id[$1] = $3 } $2 == "name" { name[$1] = $3 } $2 == "ring0_addr" { address[$1] = $3 }
                END {
                    for (node in id)
                        print id[node] != own, id[node], node in name ? name[node] : address[node], address[node]
                }' |
            sort -n -k 1 -k 2 |
            while read -r _ id name address; do
                if getent hosts "$name" >/dev/null; then echo "$id $name $name"; else echo "$id $name $address"; fi
            done
        ;;
    # Whether the daemon is active, its kind, whether it has quorum, whether the attributes are restored, and the members.
    state)
        kind=$(running)
        if is_quorate; then quorate=yes; else quorate=no; fi
        if restore_attributes; then ready=yes; else ready=no; fi
        echo "$(systemctl is-active corosync) ${kind:-none} $quorate $ready $(members | xargs)"
        ;;
esac
