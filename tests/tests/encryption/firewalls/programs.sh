# How an administrator sets up and reloads each program of the matrix. host.rs runs these functions on a test system.
#
# Each firewall admits ssh, WireGuard and port 80, but not port 443. ADMITTED in mod.rs has the same list.

start_ufw() {
    ufw allow 22/tcp
    ufw allow 80/tcp
    ufw allow 7657/udp
    ufw --force enable
}
reload_ufw() { ufw reload; }

start_ufw_reject() {
    ufw default reject incoming
    ufw default reject routed
    start_ufw
}
reload_ufw_reject() { ufw disable; ufw --force enable; }

start_firewalld() {
    systemctl enable --now firewalld
    firewall-cmd --permanent --add-service=http
    firewall-cmd --permanent --add-port=7657/udp
    firewall-cmd --reload
}
reload_firewalld() { firewall-cmd --reload; }

start_nftables() {
    cat >/etc/nftables.conf <<'END'
#!/usr/sbin/nft -f
flush ruleset

table inet filter {
    chain input {
        type filter hook input priority filter; policy drop;
        ct state established,related accept
        ct state invalid drop
        iif lo accept
        meta l4proto { icmp, ipv6-icmp } accept
        tcp dport { 22, 80 } accept
        udp dport 7657 accept
    }
    chain forward {
        type filter hook forward priority filter; policy drop;
    }
    chain output {
        type filter hook output priority filter; policy accept;
    }
}
END
    systemctl enable --now nftables
}
reload_nftables() { systemctl reload nftables; }

# The images of some cloud providers have such rules.
start_iptables_reject() {
    mkdir -p /etc/iptables
    cat >/etc/iptables/rules.v4 <<'END'
*filter
:INPUT ACCEPT [0:0]
:FORWARD ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p icmp -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p tcp -m multiport --dports 22,80 -j ACCEPT
-A INPUT -p udp --dport 7657 -j ACCEPT
-A INPUT -j REJECT --reject-with icmp-host-prohibited
-A FORWARD -j REJECT --reject-with icmp-host-prohibited
COMMIT
END
    reload_iptables_reject
}
reload_iptables_reject() { iptables-restore /etc/iptables/rules.v4; }

# networkd takes over the uplink with its current addresses. By default it removes the routes and rules of others.
start_networkd() {
    {
        printf '[Match]\nName=wan\n[Network]\nIPv6AcceptRA=no\n'
        for family in -4 -6; do ip $family route show default | awk '{ print "Gateway=" $3 }'; done
        ip -6 -oneline address show dev wan scope global | awk '{ print "Address=" $4 }'
        # The existing address has no broadcast address, and networkd fails if it tries to add one.
        ip -4 -oneline address show dev wan | awk '{ print "[Address]\nBroadcast=no\nAddress=" $4 }'
    } >/etc/systemd/network/wan.network
    systemctl enable --now systemd-networkd
    /lib/systemd/systemd-networkd-wait-online --interface=wan --timeout=60
}
reload_networkd() {
    networkctl reload
    networkctl reconfigure wan
    systemctl restart systemd-networkd
    /lib/systemd/systemd-networkd-wait-online --interface=wan --timeout=60
}

# Test keys for the two ends of a VPN. Any 32 bytes are a private key.
SERVER_KEY=$(printf '%032d' 1 | base64)
CLIENT_KEY=$(printf '%032d' 1000 | base64)

# The VPN's server, at 198.18.6.10. It forwards every packet, so one that leaks into the VPN is captured too.
start_vpn_server() {
    cat >/etc/wireguard/vpn.conf <<END
[Interface]
PrivateKey = $SERVER_KEY
Address = 10.200.0.1/24
ListenPort = 51820
Table = off
[Peer]
PublicKey = $(wg pubkey <<<"$CLIENT_KEY")
AllowedIPs = 0.0.0.0/0
END
    nft insert rule ip router own udp dport 51820 accept
    systemctl start wg-quick@vpn
}

# A full tunnel: all IPv4 traffic of the machine leaves through the VPN.
start_wg_quick() {
    cat >/etc/wireguard/vpn.conf <<END
[Interface]
PrivateKey = $CLIENT_KEY
Address = 10.200.0.2/24
[Peer]
PublicKey = $(wg pubkey <<<"$SERVER_KEY")
Endpoint = 198.18.6.10:51820
AllowedIPs = 0.0.0.0/0
END
    systemctl enable --now wg-quick@vpn
    ip route get 198.18.0.10 | grep -q 'dev vpn'
}
reload_wg_quick() { systemctl restart wg-quick@vpn; }

# The model test of tests/closed changes the rules of three firewalls, each with three functions:
#
#   trust_pods_NAME BRIDGE POD_CIDR     does what the manual or `minictl problems` asks for
#   reset_NAME true|false               removes the rules of allow_NAME, and admits forwarded clients or not
#   allow_NAME SOURCE PROTOCOL PORTS    admits incoming connections; commas separate the ports

trust_pods_ufw() { :; }
reset_ufw() {
    if [ -e /run/undo ]; then sh -e /run/undo; fi
    : >/run/undo
    if $1; then
        ufw route allow in on wan
        echo ufw route delete allow in on wan >>/run/undo
    fi
}
allow_ufw() {
    local rule="allow from $1 proto $2 to any port $3"
    ufw $rule
    echo "ufw delete $rule" >>/run/undo
}

trust_pods_firewalld() {
    firewall-cmd --permanent --zone=trusted --add-source="$2"
    firewall-cmd --permanent --zone=trusted --add-interface="$1" --add-interface=mpw+
}
reset_firewalld() { firewall-cmd --reload; }
allow_firewalld() {
    local port options=()
    for port in ${3//,/ }; do
        if [ "$1" = 0.0.0.0/0 ]; then
            options+=("--add-port=$port/$2")
        else
            options+=("--add-rich-rule=rule family=ipv4 source address=$1 port port=$port protocol=$2 accept")
        fi
    done
    firewall-cmd "${options[@]}"
}

trust_pods_nftables() {
    nft -f - <<END
table inet filter {
    chain allowed {
    }
    chain routed {
    }
    chain input {
        iifname "$1" meta l4proto { tcp, udp } th dport { 7653, 6443 } accept
        iifname "mpw*" ip saddr 240.0.0.0/4 accept
        jump allowed
    }
    chain forward {
        iifname "wan" ct state new jump routed
        iifname "$1" accept
        oifname "$1" accept
        iifname "mpw*" accept
        ct mark & 0x4000 != 0 accept
    }
}
END
}
reset_nftables() {
    nft "flush chain inet filter allowed; flush chain inet filter routed"
    nft "add rule inet filter routed $($1 && echo accept || echo drop)"
}
allow_nftables() { nft "add rule inet filter allowed ip saddr $1 $2 dport { $3 } accept"; }
