//! What the screen of a terminal shows while and after a command runs. A terminal emulator reads the output of a pseudo-terminal.

use avt::{Color, Terminal};

use super::drain::{announced_by, leaving_connections, stepping};
use super::*;

const ROWS: usize = 60;

/// No message of these tests wraps at this width.
const WIDE: usize = 400;

/// Every progress line is longer than this.
const NARROW: usize = 24;

const RED: Color = Color::Indexed(1);
const YELLOW: Color = Color::Indexed(3);

const PROGRESS: &str = "waiting (";

/// All that a command has written to its terminal.
struct Recording {
    output: String,
    columns: usize,
}

impl Recording {
    /// Runs `ferrolb` in a pseudo-terminal. `variables` and `args` are words for the shell.
    fn of(cluster: &Cluster, columns: usize, variables: &str, args: &str) -> Self {
        let (_, folder) = cluster.command("default", &[]);
        for (name, addresses) in [("invalid", "192.0.2.1"), ("host-bits", "192.0.2.1/24")] {
            let config =
                format!("address-pools: [{{name: a, protocol: layer2, addresses: [{addresses}]}}]");
            std::fs::write(folder.path().join(format!("{name}.yaml")), config).unwrap();
        }
        let line = format!(
            "stty cols {columns} rows {ROWS}; env -i TERM=xterm KUBECONFIG=kubeconfig {variables} '{}' {args}",
            env!("CARGO_BIN_EXE_ferrolb")
        );
        let output = Command::new("script")
            .args(["-qc", &line, "/dev/null"])
            .current_dir(folder.path())
            .output()
            .unwrap();
        Self {
            output: String::from_utf8(output.stdout).unwrap(),
            columns,
        }
    }

    /// The terminal after the command has exited, and the shell has written its prompt.
    fn finished(&self) -> Terminal {
        let mut terminal = Terminal::new(self.columns, ROWS).unwrap();
        terminal.feed([&*self.output, "$"]);
        println!("{}", rows(&terminal));
        terminal
    }

    /// The rows of the screen each time that the cursor has returned to the start of a row.
    fn frames(&self) -> Vec<String> {
        let mut terminal = Terminal::new(self.columns, ROWS).unwrap();
        self.output
            .split_inclusive('\r')
            .map(|part| {
                terminal.feed(part);
                rows(&terminal)
            })
            .collect()
    }
}

/// The text on the screen. A line that wraps takes several rows.
fn rows(terminal: &Terminal) -> String {
    let rows: Vec<String> = terminal
        .screen()
        .visible_rows()
        .map(|row| row.text().trim_end().to_owned())
        .collect();
    rows.join("\n").trim_end().to_owned()
}

/// Each run of text that is not in the default colour.
fn colored_words(terminal: &Terminal) -> Vec<(String, Color)> {
    let color = |cell: &avt::Cell| cell.pen().foreground();
    terminal
        .screen()
        .visible_rows()
        .flat_map(|row| row.cells().chunk_by(|one, next| color(one) == color(next)))
        .filter_map(|run| Some((run.iter().map(avt::Cell::char).collect(), color(&run[0])?)))
        .collect()
}

/// A cluster with an error: two nodes announce one IP.
fn broken() -> Cluster {
    announced_by("layer2", &[1, 2])
}

/// The commands that show progress, each with a cluster in which it waits, and with a part of its progress line and of its result.
fn waiting_commands() -> [(Cluster, &'static str, [&'static str; 2]); 2] {
    let recovering = [broken(), broken(), broken(), announced_by("layer2", &[1])];
    [
        (
            leaving_connections(&[47, 47, 47, 47, 47, 47, 47, 5, 0]),
            "drain node-1 --wait",
            ["47 open TCP connections", "no open layer 2 TCP connections"],
        ),
        (
            stepping(recovering.into_iter()),
            "status --wait",
            ["several nodes announce", "OK"],
        ),
    ]
}

#[test]
fn progress_is_one_line_that_is_updated_and_then_erased() {
    for columns in [WIDE, NARROW] {
        for (cluster, args, [reason, result]) in waiting_commands() {
            let recording = Recording::of(&cluster, columns, "", args);
            let mut shown = Vec::new();
            for frame in recording.frames() {
                assert!(!frame.contains('\\'), "escaped control codes: {frame}");
                if let Some((above, line)) = frame.split_once(PROGRESS) {
                    assert!(above.is_empty() || above.ends_with('\n'), "{frame}");
                    assert!(!line.contains('\n') && !line.contains(PROGRESS), "{frame}");
                    shown.push(line.to_owned());
                }
            }
            assert!(shown.len() > 1, "{args}: {shown:?}");
            assert!(columns == NARROW || shown.iter().any(|line| line.contains(reason)));
            let screen = recording.finished().screen().text().concat();
            assert!(screen.contains(result) && !screen.contains(PROGRESS));
        }
    }
}

#[test]
fn dumb_terminal_gets_one_line_for_each_change_and_no_control_codes() {
    for (cluster, args, _) in waiting_commands() {
        let recording = Recording::of(&cluster, WIDE, "TERM=dumb", args);
        assert!(!recording.output.contains('\x1b'), "{args}");
        let screen = rows(&recording.finished());
        let reasons: Vec<&str> = screen
            .lines()
            .filter_map(|line| Some(line.strip_prefix(PROGRESS)?.split_once("): ")?.1))
            .collect();
        assert!(!reasons.is_empty(), "{args}");
        assert!(reasons.windows(2).all(|pair| pair[0] != pair[1]), "{args}");
    }
}

#[test]
fn only_the_severity_is_colored_and_no_color_shows_the_same_text() {
    for (args, word, color) in [
        ("status", "error[two-announcers]", RED),
        ("explain web", "error[two-announcers]", RED),
        ("preflight", "error[two-announcers]", RED),
        ("drain node2", "error:", RED),
        ("rebalance", "error:", RED),
        ("check invalid.yaml", "error:", RED),
        ("check host-bits.yaml", "warning:", YELLOW),
        ("migrate convert invalid.yaml", "error:", RED),
        ("migrate convert host-bits.yaml", "warning:", YELLOW),
    ] {
        let screen = Recording::of(&broken(), WIDE, "", args).finished();
        let words = colored_words(&screen);
        assert!(
            words.contains(&(word.to_owned(), color)),
            "{args}: {words:?}"
        );
        for (word, color) in &words {
            let severity = if *color == RED { "error" } else { "warning" };
            assert!(word.starts_with(severity) && !word.contains(' '), "{word}");
        }

        let plain = Recording::of(&broken(), WIDE, "NO_COLOR=1", args).finished();
        assert_eq!(colored_words(&plain), [], "{args}");
        assert_eq!(rows(&plain), rows(&screen));
    }
}
