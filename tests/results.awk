# Reads the output of cargo's test runner. Prints "skipped TEST: REASON" and "failed TEST: PANIC" for each such test, and
# then "passed COUNT".
#
# That runner cannot skip a test at run time. Such a test prints "skipped: REASON" and returns. The runner shows the line
# with --show-output and counts the test as passed, which is corrected here.

{ gsub(/\033\[[0-9;]*m/, "") }

/^test .* \.\.\. ignored/ {
    name = reason = $0
    sub(/^test /, "", name); sub(/ +\.\.\. ignored.*/, "", name); sub(/.* \.\.\. ignored,? ?/, "", reason)
    print "skipped", name ": " reason
}

/^---- .* ----$/ { test = $2; is_skipped = 0 }
/^skipped: / && test != "" && !is_skipped { print "skipped", test ": " substr($0, 10); is_skipped = 1; passed-- }
/ panicked at / && !(test in panic) { at = $NF; getline; panic[test] = ": " at " " substr($0, 1, 200) }

/^failures:$/ { is_list = 1; next }
is_list && /^    [^ ]/ { print "failed", substr($0, 5) panic[$1]; next }
{ is_list = 0 }

/^test result:/ { passed += $4; test = "" }

END { print "passed", passed + 0 }
