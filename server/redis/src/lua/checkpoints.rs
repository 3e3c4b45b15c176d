//! Adds checks of the limits to a compiled script.
//!
//! Luau checks only at calls, returns and loops. But an operator can take tens of milliseconds if
//! it joins long strings, compares them or converts one to a number, and a script can have
//! thousands in a row. So each such instruction gets a jump of length 0 before it, which checks.
//!
//! The input is the compiler's output, never a client's bytes. Anything unknown in it is refused.
//! The format is that of Luau's `Bytecode.h`.

/// The versions of the format, and of its type information.
const VERSIONS: [u8; 2] = [14, 3];
/// The instruction `JUMPBACK 0`.
const CHECK: u32 = 24;
/// The opcode `JUMPX`, whose distance has 24 bits. Other jumps have 16.
const LONG_JUMP: u8 = 67;
/// The flag of a function that ends with the cost of inlining it.
const INLINABLE: u8 = 8;

/// True for the opcodes of comparisons by order, arithmetic, `..`, `#`, and the start of a numeric
/// `for`. A metamethod can make each of them call a slow function too.
fn may_be_slow(opcode: u8) -> bool {
    matches!(opcode, 28 | 29 | 31..=44 | 49 | 51 | 52 | 56 | 71 | 72 | 81 | 82)
}

/// True for jumps with a distance of 16 bits.
fn is_jump(opcode: u8) -> bool {
    matches!(opcode, 23..=32 | 56..=59 | 61 | 76..=80)
}

/// Returns the number of words of an instruction; `None` for those that only an optimizing or a
/// later compiler writes.
fn length(opcode: u8) -> Option<usize> {
    match opcode {
        60 | 62 | 68 | 73..=75 | 83..=86 | 88.. => None,
        7 | 8 | 12 | 15 | 16 | 20 | 27..=32 | 53 | 55 | 58 | 66 | 77..=80 | 87 => Some(2),
        _ => Some(1),
    }
}

/// Returns the bytecode with the checks; `None` if a jump becomes too long, or the format is
/// unknown.
pub(super) fn add(bytecode: &[u8]) -> Option<Vec<u8>> {
    let mut copier = Copier { rest: bytecode, out: Vec::with_capacity(4 * bytecode.len()) };
    (copier.copy(2)? == VERSIONS).then_some(())?;
    copier.each(Copier::string)?;
    // There are no types of userdata.
    (copier.copy(1)? == [0]).then_some(())?;
    copier.each(Copier::sized_function)?;
    copier.number()?;
    copier.rest.is_empty().then_some(copier.out)
}

/// Returns the code of a function with the checks, and for each word the index of the original one.
fn with_checks(code: &[u32]) -> Option<(Vec<u32>, Vec<usize>)> {
    let (mut words, mut sources, mut jumps) = (Vec::new(), Vec::new(), Vec::new());
    // The new index of each instruction, or of its check.
    let mut targets = vec![None; code.len()];
    let mut at = 0;
    while let Some(opcode) = code.get(at).map(|word| *word as u8) {
        targets[at] = Some(words.len());
        words.extend(may_be_slow(opcode).then_some(CHECK));
        if is_jump(opcode) || opcode == LONG_JUMP {
            jumps.push((at, words.len()));
        }
        words.extend(code.get(at..at + length(opcode)?)?);
        sources.resize(words.len(), at);
        at += length(opcode)?;
    }
    for (old, new) in jumps {
        let shift = if code[old] as u8 == LONG_JUMP { 8 } else { 16 };
        let target = (old + 1).checked_add_signed((code[old].cast_signed() >> shift) as isize)?;
        let distance = i32::try_from((*targets.get(target)?)?).ok()? - i32::try_from(new + 1).ok()?;
        ((distance << shift) >> shift == distance).then_some(())?;
        words[new] = code[old] & ((1 << shift) - 1) | (distance << shift).cast_unsigned();
    }
    Some((words, sources))
}

/// Reads bytecode, and copies the parts that stay.
struct Copier<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Copier<'a> {
    /// Copies a function with its length in bytes, which the checks change.
    fn sized_function(&mut self) -> Option<()> {
        let bytes = self.take_number()?;
        let mut inner = Copier { rest: self.take(bytes)?, out: Vec::new() };
        inner.function()?;
        self.put_number(inner.out.len());
        self.out.append(&mut inner.out);
        inner.rest.is_empty().then_some(())
    }

    fn function(&mut self) -> Option<()> {
        // The sizes, the flags and the types.
        let flags = self.copy(5)?[4];
        self.string()?;
        let count = self.take_number()?;
        let code = self.take_words(count)?;
        let (words, sources) = with_checks(&code)?;
        self.put_number(words.len());
        self.out.extend(words.iter().flat_map(|word| word.to_le_bytes()));
        self.each(Copier::constant)?;
        // The inner functions, the first line and the name.
        self.each(|copier| copier.number().map(drop))?;
        self.number().and_then(|_| self.number())?;
        (self.copy(1)? == [1]).then_some(())?;
        let lines = self.take_lines(count)?;
        self.put_lines(&sources.iter().map(|source| lines[*source]).collect::<Vec<_>>());
        // There are no names of variables, which would refer to the code too.
        (self.copy(1)? == [0]).then_some(())?;
        // Each feedback slot is that of a call, and has its index.
        for _ in 0..self.number()? {
            (self.copy(1)? == [0]).then_some(())?;
            let call = self.take_number()?;
            self.put_number(sources.partition_point(|source| *source < call));
        }
        if flags & INLINABLE != 0 {
            self.number()?;
        }
        Some(())
    }

    fn constant(&mut self) -> Option<()> {
        match self.copy(1)?[0] {
            // Nil, a boolean, a number and an import.
            0 => Some(()),
            1 => self.copy(1).map(drop),
            2 => self.copy(8).map(drop),
            4 => self.copy(4).map(drop),
            // A string and a function.
            3 | 6 => self.number().map(drop),
            // The keys of a table, without and with their values.
            5 => self.each(|copier| copier.number().map(drop)),
            8 => self.each(|copier| copier.number().and_then(|_| copier.copy(4)).map(drop)),
            _ => None,
        }
    }

    /// Reads the line of each word. The lines are offsets from a base for each run of words, and
    /// both are stored as differences.
    fn take_lines(&mut self, count: usize) -> Option<Vec<u32>> {
        let run_bits = self.take(1)?[0];
        let offsets = self.take(count)?;
        let mut bases = self.take_words((count.checked_sub(1)? >> run_bits) + 1)?;
        (1..bases.len()).for_each(|at| bases[at] = bases[at].wrapping_add(bases[at - 1]));
        let mut offset = 0_u8;
        let line = |(at, difference): (usize, &u8)| {
            offset = offset.wrapping_add(*difference);
            bases[at >> run_bits] + u32::from(offset)
        };
        Some(offsets.iter().enumerate().map(line).collect())
    }

    /// Writes lines with runs of one word.
    fn put_lines(&mut self, lines: &[u32]) {
        self.out.resize(self.out.len() + 1 + lines.len(), 0);
        let earlier = [0].iter().chain(lines);
        self.out.extend(
            lines.iter().zip(earlier).flat_map(|(line, earlier)| line.wrapping_sub(*earlier).to_le_bytes()),
        );
    }

    /// Copies a list with its length.
    fn each(&mut self, item: fn(&mut Self) -> Option<()>) -> Option<()> {
        (0..self.number()?).try_for_each(|_| item(self))
    }

    fn string(&mut self) -> Option<()> {
        self.number().and_then(|bytes| self.copy(bytes)).map(drop)
    }

    fn number(&mut self) -> Option<usize> {
        self.take_number().inspect(|number| self.put_number(*number))
    }

    fn copy(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.take(bytes).inspect(|bytes| self.out.extend(*bytes))
    }

    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..bytes)
    }

    fn take_words(&mut self, count: usize) -> Option<Vec<u32>> {
        Some(self.take(4 * count)?.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect())
    }

    fn take_number(&mut self) -> Option<usize> {
        let bytes = self.take(self.rest.iter().take(10).position(|byte| *byte < 128)? + 1)?;
        Some(bytes.iter().rev().fold(0, |number, byte| number << 7 | usize::from(byte & 127)))
    }

    fn put_number(&mut self, mut number: usize) {
        while number >= 128 {
            self.out.push(number as u8 | 128);
            number >>= 7;
        }
        self.out.push(number as u8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mlua::Lua;
    use mlua::chunk::{ChunkMode, Compiler};
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// Returns statements that change `a` and `b`, with every kind of jump.
    fn statements() -> impl Strategy<Value = String> {
        let simple = [
            "a = (a * 3 + b) % 101",
            "b = -b // 2 - 2 ^ 1 / 4",
            "b = #(a .. b)",
            "local c = a < b a = c and a + 1 or b",
            "t = {x = 1, y = a, a, b, ...} b = t.y + #t",
            "t[a] = {z = 'z', n = true} b += if a >= 7 then 1 else 2",
            "b = (function(c, d) local e = math.max(c * 2, d) return e - d * c % 5 end)(a, b) % 9",
            "if a == 13 then b = a + nil end",
            "\n\n\n",
        ];
        let blocks = [
            "if a <= b then # else a -= 1 end",
            "if not (a > 50) and b ~= a or t.x then # end",
            "for i = 1, a % 3 do # if b > i then break end a += i end",
            "for _, v in ipairs({1, 2}) do if a < 9 then continue end # b = b + v end",
            "for k in pairs({a}) do # end",
            "do local n = 0 while n < 2 do n += 1 # end end",
            "do local n = 0 repeat n += 1 # until n >= 2 end",
            "local function f(...) # return a - 1 end a = f(b)",
            "local function g(a, b, t, ...) # b = math.abs(a * b) return b + a end b = g(a, 2, {}) % 7",
        ];
        let simple = proptest::sample::select(simple.to_vec()).prop_map(String::from);
        simple.prop_recursive(4, 40, 5, move |inner| {
            let block = (proptest::sample::select(blocks.to_vec()), vec(inner, 1..5));
            block.prop_map(|(block, inner)| block.replace('#', &inner.join("\n")))
        })
    }

    /// Checks that a script has the same result or error with the checks.
    fn compare(statements: &str) {
        let text = format!("local a, b, t = 5, 8, {{}} {statements} return a .. ' ' .. b");
        let plain = Compiler::new().set_optimization_level(0).compile(&text).unwrap();
        let [plain, checked] = [&plain, &add(&plain).unwrap()].map(|bytecode| {
            let lua = Lua::new();
            let chunk = lua.load(&bytecode[..]).set_name("=script").set_mode(ChunkMode::Binary);
            chunk.eval::<String>().map_err(|error| error.to_string())
        });
        assert_eq!(plain, checked, "{text}");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(0), ..ProptestConfig::default() })]

        #[test]
        fn checks_change_no_result_and_no_line(statements in vec(statements(), 1..5)) {
            compare(&statements.join("\n"));
        }
    }

    /// Only Luau's inliner reads the index, so no result of a script would show a wrong one.
    #[test]
    fn a_feedback_slot_moves_with_its_call() {
        const CALL_WITH_FEEDBACK: u8 = 87;
        let text = "return function(f, a) a = a * a + a f(a) end";
        let checked = add(&Compiler::new().set_optimization_level(0).compile(text).unwrap()).unwrap();
        let read_inner_function = |mut reader: Copier| {
            // The versions, the strings, the types, the number of functions, and the first's size.
            reader.take(2)?;
            reader.each(Copier::string)?;
            reader.take(3)?;
            reader.take(5).and_then(|_| reader.string())?;
            let count = reader.number()?;
            let code = reader.take_words(count)?;
            // It has no constants, no inner functions, and no name.
            reader.take(5)?;
            reader.take_lines(count)?;
            Some((code, reader.take(4)?.to_vec()))
        };
        let (code, slots) = read_inner_function(Copier { rest: &checked, out: Vec::new() }).unwrap();
        let call = code.iter().position(|word| *word as u8 == CALL_WITH_FEEDBACK).unwrap();
        assert_eq!(code[..call].iter().filter(|word| **word == CHECK).count(), 2);
        assert_eq!(slots, [0, 1, 0, call as u8], "no names, and one slot of a call");
    }

    #[test]
    fn long_jumps_are_kept_or_refused() {
        compare(&format!(
            "for i = 1, 2 do if a > i then {} end end\na = a + nil",
            "t.x = t.y\n".repeat(9_000)
        ));
        let text = format!("local a = 1 if a then {} end", "a = a + a ".repeat(20_000));
        assert_eq!(add(&Compiler::new().set_optimization_level(0).compile(text).unwrap()), None);
    }
}
