# Prints `make help`: the targets of a Makefile, in the order of the variable `groups`. The line above each target must be
# `## Group: text`.

BEGIN {
    n_groups = split(groups, order)
    for (i = 1; i <= n_groups; i++) rows[order[i]] = ""
}

/^[a-z][a-z0-9-]*:/ {
    target = substr($0, 1, index($0, ":") - 1)
    colon = index(above, ": ")
    group = substr(above, 4, colon - 4)
    if (above ~ /^## / && group in rows) {
        rows[group] = rows[group] sprintf("  %-16s %s\n", target, substr(above, colon + 2))
    } else {
        print "write `## Group: text` above the target " target "; the groups are " groups > "/dev/stderr"
        has_failed = 1
    }
}

{ above = $0 }

END {
    for (i = 1; i <= n_groups; i++) printf "%s\n%s\n", order[i], rows[order[i]]
    print "The comments in the Makefile explain the variables of each target."
    exit has_failed
}
