use abide_sdk::Terminal;

fn amount(text: &str) -> Result<u32, Terminal> {
    Ok(text.parse::<u32>()?)
}

fn main() {}
